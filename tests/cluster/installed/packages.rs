//! What the binary carries, and the packages that it comes in.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use faasm_testkit::commands::binary;

use super::{Home, ROOT, succeeds};

#[test]
fn the_sdk_unpacks_as_it_is_in_the_checkout_and_all_of_it_is_in_the_crate() {
    let home = Home::new();
    let unpack = || {
        let mut command = home.faasm("sdk");
        command.env("FAASM_CACHE", "cache");
        command
    };
    let at_once = [(); 6].map(|()| unpack().stdout(Stdio::null()).spawn().unwrap());
    assert_eq!(at_once.map(|mut child| child.wait().unwrap().success()), [true; 6]);
    let sdk = succeeds(&mut unpack());
    let sdk = Path::new(sdk.trim_end());

    // As after a cleaner of caches, and a command that was killed.
    fs::remove_dir_all(sdk.join("bin")).unwrap();
    home.write("cache/scratch/faasm-0/part", "");
    succeeds(&mut unpack());
    assert_eq!(fs::read_dir(home.path("cache/scratch")).unwrap().count(), 0);
    succeeds(
        Command::new("diff").args(["-r", "--no-dereference", "sdk/c"]).arg(sdk).current_dir(ROOT),
    );
    assert!(succeeds(Command::new(sdk.join("bin/mpicxx")).arg("-show")).ends_with("/faasm-c++\n"));

    let list = ["package", "-p", "faasm-embedded", "--list", "--allow-dirty", "--offline"];
    let packed = succeeds(Command::new(env!("CARGO")).args(list).current_dir(ROOT));
    let carried = succeeds(
        Command::new("find").arg(sdk.join("../..")).args(["-type", "f", "-printf", "%P\n"]),
    );
    assert!(carried.contains("faasm-sdk/src/lib.rs"));
    for file in carried.lines() {
        assert!(packed.lines().any(|line| line == file), "cargo package leaves out {file}");
    }
}

#[test]
fn the_source_package_has_every_crate_and_the_sdk() {
    let home = Home::new();
    let mut package = Command::new(Path::new(ROOT).join("scripts/package"));
    let archive = succeeds(package.args(["--only", "source", "--out"]).arg(home.path("")));
    succeeds(Command::new("tar").args(["-xf", archive.trim_end()]).current_dir(home.path("")));
    let sources = home.path(concat!("faasm-", env!("CARGO_PKG_VERSION")));
    let tree =
        succeeds(Command::new(env!("CARGO")).args(["tree", "--frozen"]).current_dir(&sources));
    assert!(tree.contains(&format!("{}/src/mpi)", sources.display())), "{tree}");
    assert!(sources.join("src/embedded/sdk/templates/rust/faasm-sdk/src/lib.rs").is_file());
}

#[test]
fn setup_names_the_toolchains_or_what_is_wrong() {
    let home = Home::new();
    let said = home.ok("setup --check --lang mpi,rust");
    assert!(said.contains(&home.ok("cc --print-toolchain")) && said.contains("rustc"), "{said}");
    let wrong = home.faasm("setup --check").env("WASI_SDK_PATH", "/no/sdk").output().unwrap();
    assert!(!wrong.status.success() && String::from_utf8_lossy(&wrong.stderr).contains("/no/sdk"));
}

#[test]
fn bash_completes_and_every_command_has_a_man_page() {
    let home = Home::new();
    home.write("completion", home.ok("completion bash"));
    let typed = ". \"$0\"; COMP_WORDS=(faasm new --lang r) COMP_CWORD=3; _faasm faasm r --lang; echo $COMPREPLY";
    assert_eq!(
        succeeds(Command::new("bash").args(["-c", typed]).arg(home.path("completion"))),
        "rust\n"
    );
    home.ok("man --dir pages");
    let page = fs::read_to_string(home.path("pages/faasm-cluster-up.1")).unwrap();
    assert!(page == home.ok("man cluster up") && page.contains(r"\-\-nodes"), "{page}");
    home.fails("man cluster sideways", 120, "unknown command");
}

#[test]
fn installing_raises_kernel_settings_and_lowers_none() {
    let home = Home::new();
    let settings = [
        ("sys/vm/max_map_count", "2147483642\n", "2147483642\n"),
        ("sys/net/core/rmem_max", "212992\n", "8388608\n"),
        ("sys/net/core/wmem_max", "134217728\n", "134217728\n"),
    ];
    for (file, before, _) in settings {
        home.write(file, before);
    }
    let mut raise = Command::new(Path::new(ROOT).join("scripts/hosts.d/raise-sysctl"));
    raise.arg("cluster/sysctl.conf").env("SYSCTL_ROOT", home.path("sys")).current_dir(ROOT);
    succeeds(&mut raise);
    for (file, _, after) in settings {
        assert_eq!(fs::read_to_string(home.path(file)).unwrap(), after, "{file}");
    }
}

#[test]
fn the_debian_package_has_a_binary_that_its_unit_starts() {
    let home = Home::new();
    let mut script = Command::new(Path::new(ROOT).join("scripts/package"));
    script.args(["--only", "deb", "--binary"]).arg(binary()).arg("--out").arg(home.path("out"));
    let said = succeeds(script.env("DPKG_DEB_COMPRESSOR_TYPE", "none"));
    succeeds(
        Command::new("dpkg-deb").args(["-R", said.lines().last().unwrap()]).arg(home.path("root")),
    );
    let read = |path: &str| fs::read_to_string(home.path("root").join(path)).unwrap();
    assert!(read("DEBIAN/control").contains("Depends: libc6"));
    assert!(read("lib/systemd/system/faasm.service").contains("ExecStart=/usr/bin/faasm node"));
    for file in ["/usr/lib/faasm/raise-sysctl", "/usr/lib/sysctl.d/10-faasm.conf"] {
        assert!(read("DEBIAN/postinst").contains(file) && !read(&file[1..]).is_empty(), "{file}");
    }
    assert!(read("usr/share/zsh/vendor-completions/_faasm").starts_with("#compdef faasm"));
    assert!(home.path("root/usr/share/man/man1/faasm-run.1.gz").exists());
    assert!(
        succeeds(Command::new(home.path("root/usr/bin/faasm")).arg("-V")).starts_with("faasm ")
    );
}
