//! `faasm new`, `build`, `run` and `dev`.

use std::fs::{self, File};
use std::process::Child;

use faasm_testkit::abi::has_lp64;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use rustix::process::{Pid, Signal, kill_process};

use super::{Home, succeeds};

#[test]
fn new_projects_run_without_a_cluster() {
    if !has_lp64() {
        return;
    }
    let home = Home::new();
    home.ok("new hello");
    assert_eq!(home.ok("run hello --input Ada"), "Hello, Ada!\n");
    home.write("trap.c", "int main(void) { __builtin_trap(); }");
    let trapped = home.faasm("run trap.c").output().unwrap();
    assert_eq!(trapped.status.code(), Some(123));
    assert!(
        !String::from_utf8_lossy(&trapped.stderr).contains("faasm status"),
        "the temporary node has exited"
    );
    home.fails("new hello --lang mpi", 125, "already exists");
    home.ok("new job --lang mpi");
    assert!(home.ok("run job -n 3").contains("The ranks add up to 3\n"));
    home.fails("run hello --data-dir nowhere", 121, "nowhere");
}

#[test]
fn larger_templates_run_too() {
    if !has_lp64() {
        return;
    }
    let home = Home::new();
    for (name, language) in [("plus", "C++"), ("2nd.try", "rust")] {
        home.ok(&format!("new {name} --lang {language}"));
        assert_eq!(home.ok(&format!("run {name} --input Ada")), "Hello, Ada!\n");
    }
    home.ok("new counter --lang c++ --template actor");
    assert_eq!(home.ok("run counter"), "1\n");
}

#[test]
fn run_suggests_a_temporary_node_if_the_selected_cluster_does_not_exist() {
    let home = Home::new();
    home.write("hello/main.c", "int main(void) { return 0; }");
    let output = home.faasm("run hello --data-dir missing").output().unwrap();
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(message.contains("no cluster found") && message.contains("--temporary"), "{message}");
}

#[test]
fn a_manifest_says_how_to_build_and_upload() {
    let home = Home::new();
    home.write(
        "p/src/a.c",
        "#include <stdio.h>\n#include <stdlib.h>\nint main() { puts(getenv(WHAT)); }",
    );
    home.write(
        "p/faasm.toml",
        "\u{feff}[build]\r\nflags = ['-DWHAT=\"A\"']\r\n[upload]\r\noutput = 'stdout'\r\nenv = { A = 'b c' }\r\n",
    );
    assert_eq!(succeeds(home.faasm("run").current_dir(home.path("p/src"))), "b c\n");

    home.write("p/faasm.toml", "build.command = '\"$CC\" -DWHAT=__FILE__ src/a.c -o p.wasm'");
    assert!(home.ok("build p").starts_with("Built p/p.wasm"));
    for (manifest, code, words) in [
        ("", 125, "WHAT"),
        ("nmae = 'x'", 120, "nmae"),
        ("upload.memroy = 1", 120, "memory, run-time"),
        ("upload.memory = 'much'", 120, "much"),
        ("build.abi = '64'", 120, "\"lp64\" or \"ilp32\""),
        ("build.sources = ['gone.c']", 125, "gone.c"),
        ("build = { command = 'true', module = 'q.wasm' }", 125, "did not create"),
    ] {
        home.write("p/faasm.toml", manifest);
        home.fails("build p", code, words);
    }
    home.fails("build", 120, "faasm new");
}

#[test]
fn a_new_project_has_a_64_bit_long_and_its_setting_overrides_the_environment() {
    if !has_lp64() {
        return;
    }
    let home = Home::new();
    let width = |abi: &str| {
        let output = home.faasm("run p").env("FAASM_ABI", abi).output().unwrap();
        output.status.code().unwrap()
    };
    home.ok("new p");
    home.write("p/main.c", "int main(void) { return sizeof(long); }");
    assert_eq!(width("ilp32"), 8);
    home.write("p/faasm.toml", "build = { abi = 'ilp32', command = '\"$CC\" main.c -o p.wasm' }");
    assert_eq!(width("lp64"), 4);
    home.write("p/faasm.toml", "");
    assert_eq!([width("lp64"), width("")], [8, 4]);
}

struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ended = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
fn dev_follows_saves_through_errors_and_endless_calls() {
    let home = Home::new();
    let save = |body: &str| {
        home.write(
            "p/a.c",
            format!(
                "#include <stdio.h>\n#include <unistd.h>\nint main(int n, char **v) {{ {body} }}"
            ),
        );
    };
    save("for (;;) sleep(1);");
    let log = File::create(home.path("p/log")).unwrap();
    let mut dev = Running(home.faasm("dev p -- own").stderr(log).spawn().unwrap());
    let shows = |words: &str| {
        let read = || fs::read_to_string(home.path("p/log")).ok().filter(|log| log.contains(words));
        wait_for(words, 4 * WAIT_TIMEOUT, read)
    };
    shows("built and uploaded");
    save("misspelt;");
    shows("failed to build p");
    save(r#"printf("called as %s\n", v[1]); return 3;"#);
    let log = shows("exited with code 3");

    let hint = log.lines().find_map(|line| line.split_once("call it with: ")).unwrap().1;
    let hint = shlex::split(hint).unwrap();
    let other = home.faasm(&hint[1]).args(&hint[2..]).args(["--", "other"]).output().unwrap();
    assert_eq!(other.status.code(), Some(3));
    let log = shows("] called as other");
    assert_eq!(log.matches("called as own").count(), 1, "{log}");
    assert_eq!(log.matches("built and uploaded").count(), 2, "{log}");

    let endless_call_is_over =
        || !succeeds(home.faasm("ps --data-dir").arg(&hint[2])).contains("admin/p");
    wait_for("no call to be left", WAIT_TIMEOUT, || endless_call_is_over().then_some(()));

    kill_process(Pid::from_child(&dev.0), Signal::TERM).unwrap();
    assert!(wait_for("the process exits", WAIT_TIMEOUT, || dev.0.try_wait().unwrap()).success());
    assert!(!fs::exists(&hint[2]).unwrap(), "the node's directory was not removed");
}
