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

use serde_json::{Value, json};

use crate::common::guests::guest;
use crate::common::people::Person;
use crate::common::processes::Answer;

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
    fn send(&self, user: &Person<'_>, name: &str) -> Answer {
        let (snapshot, query) = (name == RESTORED, &self.query);
        let line = format!("PUT /v1/functions/{}/{name}?snapshot={snapshot}{query}", user.name);
        user.ask_with(1, &line, &self.wasm, &[("faasm-settings", &self.settings.to_string())])
    }

    /// Returns the function's description.
    fn register(&self, user: &Person<'_>, name: &str) -> Value {
        let answer = self.send(user, name);
        assert_eq!(answer.status, 200, "{}", answer.text());
        let description: Value = answer.json();
        assert_eq!(description["snapshot_size"].is_u64(), name == RESTORED, "{description}");
        description
    }

    fn register_both(&self, user: &Person<'_>) {
        self.register(user, RESTORED);
        self.register(user, PLAIN);
    }

    /// Returns the message with which the upload with a snapshot is rejected.
    fn rejection(&self, user: &Person<'_>) -> String {
        let answer = self.send(user, RESTORED);
        assert!(answer.status >= 400, "the upload should fail: {}", answer.text());
        answer.json::<Value>()["error"]["detail"].as_str().expect("a message").to_owned()
    }
}

/// The result and the output of a call on n1 that must complete.
fn call(user: &Person<'_>, name: &str, query: &str, input: &str) -> (u8, String) {
    let answer = user.invoke(1, name, query, input.as_bytes());
    assert_eq!(answer.status, 200, "{name}?{query}: {}", answer.text());
    (answer.header("faasm-result").parse().expect("a result"), answer.text())
}

/// Makes the same call with and without a snapshot, and returns the common result and output. The
/// second call from the snapshot may reuse the instance of the first.
fn call_both(user: &Person<'_>, query: &str, input: &str) -> (u8, String) {
    let expected = call(user, PLAIN, query, input);
    for _ in 0..2 {
        assert_eq!(call(user, RESTORED, query, input), expected, "{query}");
    }
    expected
}

/// Reads one of the user's values as text. A missing value is empty.
fn value(user: &Person<'_>, key: &str) -> String {
    let answer = user.ask(1, &format!("GET /v1/state/{}/{key}", user.name), b"");
    assert!(matches!(answer.status, 200 | 404), "{}", answer.text());
    if answer.status == 200 { answer.text() } else { String::new() }
}
