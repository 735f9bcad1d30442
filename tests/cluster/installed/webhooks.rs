//! The templates for web endpoints, and the example webhook in each language.

use std::path::Path;
use std::process::Command;

use faasm_harness::cache_directory;
use faasm_testkit::abi::has_lp64;
use faasm_testkit::client::agent;
use faasm_testkit::commands::succeeds;
use serde_json::{Value, json};

use super::ROOT;
use super::web_sdk::{Site, get, has_go, rule_for};

const BODY: &str = r#"{"n":1}"#;
/// From `printf '{"n":1}' | openssl dgst -sha256 -hmac s3cret`.
const SIGNATURE: &str = "sha256=8f0119179f72a1ee1ddd6ea193d72c5430227f4ecb9255eaa54499b96559c4ad";

fn check_template(language: &str) {
    let site = Site::new();
    site.home.ok(&format!("new hello --lang {language} --template http"));
    let url = Site::deploy(&mut site.faasm("upload alice/hello hello"));
    assert_eq!(get(&format!("{url}?name=Ada+L.")), (200, "Hello, Ada L.!\n".to_owned()));
    assert_eq!(get(&format!("{url}other")).0, 404);
}

fn deliver(url: &str, signature: &str, body: &str) -> (u16, Value) {
    let mut response =
        agent().post(url).header("X-Hub-Signature-256", signature).send(body).unwrap();
    assert_eq!(response.headers()["content-type"], "application/json");
    (response.status().as_u16(), response.body_mut().read_json().unwrap())
}

/// Makes the cargo that `command` runs keep its crates in the cache, for other checkouts.
fn use_cached_crates(command: &mut Command) -> &mut Command {
    command.env("CARGO_TARGET_DIR", concat!(env!("CARGO_TARGET_TMPDIR"), "/webhook"));
    command.env("CARGO_BUILD_BUILD_DIR", cache_directory().join("webhook-build"))
}

fn check_webhook(language: &str) {
    let site = Site::new();
    let service = site.c_endpoint();
    let deploy = |route: &str| {
        let mut upload = site.faasm(&format!(
            "upload --secret WEBHOOK_SECRET=s3cret --env SERVICE_URL={service}{route} --net {} \
             alice/webhook",
            rule_for(&service)
        ));
        use_cached_crates(&mut upload);
        Site::deploy(upload.arg(Path::new(ROOT).join("examples/webhook").join(language)))
    };

    let url = deploy("fail");
    assert_eq!(deliver(&url, SIGNATURE, BODY).0, 502);

    let url = deploy("store");
    assert_eq!(get(&url).0, 405);
    for (signature, body) in [(SIGNATURE, "{}"), (&SIGNATURE[..69], BODY), ("sha256=", BODY)] {
        assert_eq!(deliver(&url, signature, body), (401, json!({ "error": "invalid signature" })));
    }
    assert_eq!(deliver(&url, SIGNATURE, BODY), (202, json!({ "count": 1, "service": 204 })));
    assert_eq!(site.cluster.run_ok(&["state", "get", "alice/stored"]), BODY);

    let count = || deliver(&url, SIGNATURE, BODY).1["count"].as_u64();
    let mut counts = std::thread::scope(|scope| {
        [(); 4].map(|()| scope.spawn(count)).map(|delivery| delivery.join().unwrap())
    });
    counts.sort_unstable();
    assert_eq!(counts, [2, 3, 4, 5].map(Some));
}

#[test]
fn c_template_serves_a_greeting() {
    if !has_lp64() {
        return;
    }
    check_template("c");
}

#[test]
fn rust_template_serves_a_greeting() {
    check_template("rust");
}

#[test]
fn c_webhook_verifies_forwards_and_counts() {
    if has_lp64() {
        check_webhook("c");
    }
}

#[test]
fn rust_webhook_verifies_forwards_and_counts() {
    // Cargo compares modification times, so it could mistake another checkout's crates for ours.
    let mut clean = Command::new(Path::new(ROOT).join("sdk/faasm-cargo"));
    clean.current_dir(Path::new(ROOT).join("examples/webhook/rust"));
    // Unlike a build, this command ignores the target in the environment.
    clean.args(["clean", "--release", "--target", "wasm32-wasip1"]);
    clean.args(["--package", "webhook", "--package", "faasm-sdk"]);
    succeeds(use_cached_crates(&mut clean));
    check_webhook("rust");
}

#[test]
fn go_webhook_verifies_forwards_and_counts() {
    if has_go() {
        check_webhook("go");
    }
}
