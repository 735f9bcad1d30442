//! Functions that start from a snapshot. The oracle is the same program without one.

#[path = "snapshots/images.rs"]
mod images;
#[path = "snapshots/initialization.rs"]
mod initialization;
#[path = "snapshots/isolation.rs"]
mod isolation;
#[path = "snapshots/languages.rs"]
mod languages;
#[path = "snapshots/renewal.rs"]
mod renewal;

use std::path::Path;

use faasm_testkit::client::Response;
use faasm_testkit::guests::guest;
use faasm_testkit::users::User;
use serde_json::{Value, json};

/// The names of a program's two uploads: with a snapshot, and without.
const RESTORED: &str = "restored";
const PLAIN: &str = "plain";

/// A module, and the options with which it is uploaded.
#[derive(Clone)]
struct Upload {
    wasm: Vec<u8>,
    query: String,
    settings: Value,
}

impl Upload {
    fn of(source: &str) -> Self {
        Self::of_module(&guest(source))
    }

    fn of_module(path: &Path) -> Self {
        let wasm = std::fs::read(path).expect("the guest should have been compiled");
        Self { wasm, query: String::new(), settings: json!({}) }
    }

    fn option(mut self, option: &str) -> Self {
        self.query = format!("{}&{option}", self.query);
        self
    }

    fn variable(mut self, name: &str, value: &str) -> Self {
        self.settings["environment"][name] = value.into();
        self
    }

    /// Uploads it as [`RESTORED`] or [`PLAIN`].
    fn send(&self, user: &User<'_>, name: &str) -> Response {
        let (snapshot, query) = (name == RESTORED, &self.query);
        let line = format!("PUT /v1/functions/{}/{name}?snapshot={snapshot}{query}", user.name);
        user.request_with(1, &line, &self.wasm, &[("faasm-settings", &self.settings.to_string())])
    }

    /// Returns the function's description.
    fn register(&self, user: &User<'_>, name: &str) -> Value {
        let response = self.send(user, name);
        assert_eq!(response.status, 200, "{}", response.text());
        let description: Value = response.json();
        assert_eq!(description["snapshot_size"].is_u64(), name == RESTORED, "{description}");
        description
    }

    fn register_both(&self, user: &User<'_>) {
        self.register(user, RESTORED);
        self.register(user, PLAIN);
    }

    /// Returns the message with which the upload with a snapshot is rejected.
    fn rejection(&self, user: &User<'_>) -> String {
        let response = self.send(user, RESTORED);
        assert!(response.status >= 400, "the upload should fail: {}", response.text());
        response.json::<Value>()["error"]["detail"].as_str().expect("a message").to_owned()
    }
}

/// The result and the output of a call on n1 that must complete.
fn call(user: &User<'_>, name: &str, query: &str, input: &str) -> (u8, String) {
    let response = user.invoke(1, name, query, input.as_bytes());
    assert_eq!(response.status, 200, "{name}?{query}: {}", response.text());
    (response.header("faasm-result").parse().expect("a result"), response.text())
}

/// Makes the same call with and without a snapshot, and returns the common result and output. The
/// second call from the snapshot may reuse the instance of the first.
fn call_both(user: &User<'_>, query: &str, input: &str) -> (u8, String) {
    let expected = call(user, PLAIN, query, input);
    for _ in 0..2 {
        assert_eq!(call(user, RESTORED, query, input), expected, "{query}");
    }
    expected
}

/// Reads one of the user's values as text. A missing value is empty.
fn value(user: &User<'_>, key: &str) -> String {
    let response = user.request(1, &format!("GET /v1/state/{}/{key}", user.name), b"");
    assert!(matches!(response.status, 200 | 404), "{}", response.text());
    if response.status == 200 { response.text() } else { String::new() }
}
