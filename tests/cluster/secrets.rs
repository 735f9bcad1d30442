//! Secrets reach calls on every node, change without an upload, and are never on disk in plain text.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use faasm::api::secrets::SecretsView;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

/// Prints its environment. Its initialization copies the environment into its memory too.
const ENVIRONMENT: &str = r#"(module
  (import "wasi_snapshot_preview1" "environ_sizes_get" (func $sizes (param i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "environ_get" (func $get (param i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 1)
  (func (export "_faasm_zygote") (drop (call $get (i32.const 64) (i32.const 32768))))
  (func (export "_start")
    (drop (call $sizes (i32.const 8) (i32.const 4)))
    (drop (call $get (i32.const 64) (i32.const 1024)))
    (i32.store (i32.const 0) (i32.const 1024))
    (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8)))))"#;

/// The files under `dir` that contain `text`.
pub fn files_containing(dir: &Path, text: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    // A running node may delete a file at any time.
    for path in std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()) {
        if path.is_dir() {
            found.extend(files_containing(&path, text));
        } else if path.is_file()
            && std::fs::read(&path)
                .is_ok_and(|all| memchr::memmem::find(&all, text.as_bytes()).is_some())
        {
            found.push(path);
        }
    }
    found
}

fn set_secret(cluster: &Processes, name: &str, value: &str) {
    let mut command = cluster.command(&["secret", "set", name]);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    writeln!(child.stdin.take().unwrap(), "{value}").unwrap();
    assert!(child.wait().unwrap().success(), "secret set {name}");
}

/// Calls alice's function on a node. Returns its variables, or its error.
fn environment(cluster: &Processes, node: usize) -> String {
    let line = format!("POST /v1/functions/alice/env/invoke?node={node}");
    cluster.admin().request(1, &line, b"").text().replace('\0', "|")
}

fn key_files(cluster: &Processes, node: usize) -> Vec<PathBuf> {
    let dir = std::fs::read_dir(cluster.dir().join(format!("n{node}/keys")));
    let paths = dir.into_iter().flatten().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|extension| extension == "key")).collect()
}

#[test]
fn a_secret_is_encrypted_replicated_and_deleted_with_its_user() {
    let cluster = Processes::with_options(2, "[consensus]\nsnapshot_after = 8");
    let module = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&module, wat::parse_str(ENVIRONMENT).unwrap()).unwrap();
    let upload = ["upload", "alice/env", module.path().to_str().unwrap(), "--output=stdout"];
    let options =
        ["--snapshot", "--use-secret=DB=db", "--secret=KEY=inline-value", "--env=A=plain-value"];
    let upload = [&upload[..], &options].concat();
    let (alice, bob) = (cluster.add_user("alice", &[]), cluster.add_user("bob", &[]));
    assert!(!cluster.faasm(&upload).status.success(), "the secret does not exist yet");
    set_secret(&cluster, "alice/db", "first-value");
    cluster.run_ok(&upload);
    for node in 1..=2 {
        let found = environment(&cluster, node);
        assert!(found.contains("|DB=first-value|KEY=inline-value|"), "{found}");
    }
    assert_eq!(bob.request(2, "PUT /v1/secrets/alice/db", b"other").status, 403);
    assert_eq!(bob.request(2, "GET /v1/secrets", b"").json::<SecretsView>().secrets, []);
    assert_eq!(alice.request(1, "PUT /v1/secrets/alice/db", b"second-value").status, 200);
    assert!(environment(&cluster, 2).contains("|DB=second-value|"));

    // A node that has lost its key gets it back before any call needs it.
    cluster.kill(2);
    key_files(&cluster, 2).iter().for_each(|file| std::fs::remove_file(file).unwrap());
    wait_for("n2 is down", WAIT_TIMEOUT, || cluster.try_request(2, "GET /healthz", b"").err());
    cluster.restart();
    wait_for("n2 has the key", WAIT_TIMEOUT, || key_files(&cluster, 2).pop());
    wait_for("a call on n2 gets the secret", WAIT_TIMEOUT, || {
        environment(&cluster, 2).contains("|DB=second-value|KEY=inline-value|").then_some(())
    });

    assert!(!files_containing(cluster.dir(), "plain-value").is_empty(), "the search should work");
    let shown = cluster.run_ok(&["secret", "ls"]) + &cluster.run_ok(&["functions", "--json"]);
    for value in ["first-value", "second-value", "inline-value"] {
        assert_eq!(files_containing(cluster.dir(), value), [""; 0].map(PathBuf::from), "{value}");
        assert!(!shown.contains(value), "{shown}");
    }

    let in_use = alice.request(1, "DELETE /v1/secrets/alice/db", b"");
    assert!(in_use.status == 409 && in_use.text().contains("alice/env"), "{}", in_use.text());
    cluster.run_ok(&["secret", "rm", "alice/db", "--force"]);
    assert!(environment(&cluster, 2).contains("secret alice/db does not exist"));
    set_secret(&cluster, "alice/db", "third-value");
    assert!(environment(&cluster, 2).contains("|DB=third-value|"));
    cluster.run_ok(&["user", "rm", "alice"]);
    assert_eq!(
        cluster.admin().request(2, "GET /v1/secrets", b"").json::<SecretsView>().secrets,
        []
    );
}

#[test]
fn whitespace_around_a_single_line_causes_a_warning() {
    let (cluster, file) = (Processes::up(1), tempfile::NamedTempFile::new().unwrap());
    let messages = |text: &str, options: &[&str]| {
        std::fs::write(&file, text).unwrap();
        let set = ["secret", "set", "alice/db", "--from-file", file.path().to_str().unwrap()];
        let output = cluster.faasm(&[&set[..], options].concat());
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success() && !stderr.contains("sesame"), "{stderr}");
        stderr
    };
    for (text, warning) in [
        ("sesame\n\n", "ends with a blank line"),
        ("sesame\r\n\r\n", "ends with a blank line"),
        ("sesame \n", "ends with whitespace"),
        ("sesame\u{a0}", "ends with whitespace"),
        ("sesame\r", "ends with a carriage return"),
        ("\nsesame\n", "starts with whitespace"),
    ] {
        assert!(messages(text, &[]).contains(warning), "{text:?}");
    }
    for text in ["open sesame\r\n", "open\nsesame\n"] {
        assert!(!messages(text, &[]).contains("warning"), "{text:?}");
    }
    assert!(!messages("sesame \n", &["--raw"]).contains("warning"));
}
