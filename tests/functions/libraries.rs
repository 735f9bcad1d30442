//! Programs that load libraries while they run.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use bytes::Bytes;
use faasm::wire::jobs::bundle;
use faasm_testkit::abi::has_lp64;
use faasm_testkit::ranks::Ranks;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// A build directory for `tests/guests/libraries`, with one set of toolchain options.
struct Build(tempfile::TempDir);

impl Build {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    /// Compiles a source with these options in the build directory.
    fn with(self, source: &str, options: &[&str], into: &str) -> Self {
        let source = Path::new(ROOT).join("tests/guests/libraries").join(source);
        let output = Command::new(Path::new(ROOT).join("sdk/c/faasm-cc"))
            .args(["-Wall", "-Wextra", "-Wno-unused-parameter", "-Werror"])
            .arg(&source)
            .args(options)
            .args(["-o", into])
            .current_dir(self.0.path())
            .output()
            .unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{}:\n{errors}", source.display());
        self
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn read(&self, name: &str) -> Vec<u8> {
        std::fs::read(self.path(name)).unwrap()
    }
}

/// Runs a built module with these files, and returns its result and output.
fn run(made: &Build, program: &str, files: &[(&str, Vec<u8>)], args: &[&str]) -> (String, String) {
    let mut archive = bundle::MAGIC.to_vec();
    files.iter().for_each(|(path, content)| bundle::append(&mut archive, path, content));
    bundle::finish(&mut archive);
    let mut node = Ranks::new();
    node.input = archive.into();
    let outcome = node.run_module(program, &Bytes::from(made.read(program)), 1, args).remove(0);
    (format!("{:?}", outcome.result), String::from_utf8_lossy(&outcome.log).into_owned())
}

/// The libraries in C and the program that loads them.
fn in_c() -> Build {
    Build::new()
        .with("plugin.c", &["-shared"], "libplugin.so")
        .with("needs.c", &["-shared", "-L.", "-lplugin"], "libneeds.so")
        .with("lacks.c", &["-shared"], "liblacks.so")
        .with("program.c", &["-ldl"], "program.wasm")
}

fn files(made: &Build) -> Vec<(&'static str, Vec<u8>)> {
    let plugin = made.read("libplugin.so");
    // One library declares 4 GiB of memory, and another has data outside its memory.
    let large = wat::parse_str(
        r#"(module (@custom "dylink.0" (before first) "\01\08\ff\ff\ff\ff\0f\04\00\00")
        (import "env" "memory" (memory 1)))"#,
    );
    let traps = wat::parse_str(
        r#"(module (@custom "dylink.0" (before first) "\01\04\08\04\00\00")
        (import "env" "memory" (memory 1)) (data (i32.const -4) "outside"))"#,
    );
    vec![
        ("bad/empty.so", Vec::new()),
        ("bad/text.so", b"this is a text".to_vec()),
        ("bad/program.so", made.read("program.wasm")),
        ("bad/half.so", plugin[..plugin.len() / 2].to_vec()),
        ("bad/large.so", large.unwrap()),
        ("bad/traps.so", traps.unwrap()),
        ("plugins/libplugin.so", plugin),
        ("plugins/libneeds.so", made.read("libneeds.so")),
        ("plugins/liblacks.so", made.read("liblacks.so")),
    ]
}

/// Covers paths, LD_LIBRARY_PATH, reference counts, dependencies, symbols in both directions, and
/// error messages.
#[test]
fn a_program_loads_libraries_as_on_a_workstation() {
    let made = in_c();
    let (result, log) = run(&made, "program.wasm", &files(&made), &[]);
    assert_eq!(result, "Ok(0)", "{log}");
    assert!(log.contains("the plug-in runs with 4\n"), "{log}");
    assert!(log.ends_with("all is as it should be\n"), "{log}");
}

#[test]
fn a_missing_lazily_bound_function_fails_the_call_and_is_named() {
    let made = in_c();
    let (result, log) = run(&made, "program.wasm", &files(&made), &["late"]);
    assert!(result.contains("nobody_has_this"), "{result}\n{log}");
}

#[test]
fn a_library_of_the_other_abi_is_rejected_and_named() {
    if !has_lp64() {
        return;
    }
    for (program, library) in [("-mlp64", "-milp32"), ("-milp32", "-mlp64")] {
        let made = Build::new().with("plugin.c", &["-shared", library], "libplugin.so").with(
            "opens.c",
            &[program],
            "program.wasm",
        );
        let files = [("libplugin.so", made.read("libplugin.so"))];
        let (_, log) = run(&made, "program.wasm", &files, &[]);
        let expected = format!("libplugin.so: the library is for {}", &library[2..]);
        assert!(log.contains(&expected), "{log}");
    }
}

#[test]
fn a_callback_of_a_common_type_is_bridged_across_modules() {
    let made = Build::new().with("callback.c", &["-shared", "-DLIBRARY"], "libvisit.so").with(
        "callback.c",
        &[],
        "program.wasm",
    );
    let files = [("libvisit.so", made.read("libvisit.so"))];
    assert_eq!(run(&made, "program.wasm", &files, &[]), ("Ok(0)".into(), "abc\n".into()));
}

#[test]
fn classes_of_a_library_are_used_by_their_base() {
    for options in [&[][..], &["-fexceptions", "-DTHROWS"]] {
        if !options.is_empty() && !crate::toolchain::has_exceptions() {
            continue;
        }
        let made = Build::new()
            .with("shapes_plugin.cpp", &[options, &["-shared"]].concat(), "libshapes.so")
            .with("shapes.cpp", options, "shapes.wasm");
        let files = [("libshapes.so", made.read("libshapes.so"))];
        let (result, log) = run(&made, "shapes.wasm", &files, &[]);
        assert_eq!(result, "Ok(0)", "{options:?}: {log}");
        assert!(log.ends_with("all is as it should be\n"), "{options:?}: {log}");
    }
}

/// Runs the `// build:` and `// symlink:` lines of a source in `compared`, the last of which builds
/// `program`. Returns the directory and the paths of the libraries in it.
fn build_compared(source: &str, compiler: &Path) -> (Build, Vec<String>) {
    let sources = Path::new(ROOT).join("tests/guests/libraries/compared");
    let (made, mut libraries) = (Build::new(), Vec::new());
    std::fs::copy(sources.join("startup.map"), made.path("startup.map")).unwrap();
    for line in std::fs::read_to_string(sources.join(source)).unwrap().lines() {
        match line.split(' ').collect::<Vec<_>>().as_slice() {
            ["//", "symlink:", target, link] => {
                std::os::unix::fs::symlink(target, made.path(link)).unwrap();
            }
            ["//", "build:", options @ .., output] => {
                std::fs::create_dir_all(made.path(output).parent().unwrap()).unwrap();
                let is_library = options.contains(&"-shared");
                let built = Command::new(compiler)
                    .arg("-O2")
                    .args(is_library.then_some("-fPIC"))
                    .args(options.iter().filter(|option| option.starts_with("-x")))
                    .arg(sources.join(source))
                    .args(options.iter().filter(|option| !option.starts_with("-x")))
                    .arg(output)
                    .current_dir(made.path(""))
                    .output()
                    .unwrap();
                assert!(
                    built.status.success(),
                    "{line}: {}",
                    String::from_utf8_lossy(&built.stderr)
                );
                libraries.extend(is_library.then(|| (*output).to_owned()));
            }
            _ => {}
        }
    }
    (made, libraries)
}

/// Checks that a program and its libraries print the same as when gcc builds them.
fn assert_same_as_native(source: &str, native_compiler: &str, compiler: &str) {
    let (native, _) = build_compared(source, Path::new(native_compiler));
    let expected = Command::new(native.path("program")).current_dir(native.path("")).output();
    let expected = expected.unwrap();
    assert!(expected.status.success(), "{expected:?}");
    let (made, libraries) = build_compared(source, &Path::new(ROOT).join("sdk/c").join(compiler));
    let paths: BTreeSet<&str> = libraries.iter().map(String::as_str).collect();
    let files: Vec<_> = paths.into_iter().map(|path| (path, made.read(path))).collect();
    let (result, log) = run(&made, "program", &files, &[]);
    assert_eq!(result, "Ok(0)", "{log}");
    assert_eq!(log, String::from_utf8_lossy(&expected.stdout));
}

#[test]
fn linked_libraries_are_found_and_bound_as_on_linux() {
    assert_same_as_native("startup.c", "gcc", "faasm-cc");
}

#[test]
fn opened_libraries_have_the_scopes_and_lifetimes_of_linux() {
    assert_same_as_native("plugins.c", "gcc", "faasm-cc");
}

#[test]
fn a_c_program_opens_a_cxx_library() {
    assert_same_as_native("cxx_plugin.c", "gcc", "faasm-cc");
}

#[test]
fn inline_variables_are_shared_and_constructed_once() {
    assert_same_as_native("inline.cpp", "g++", "faasm-c++");
}
