//! Headless Chromium, driven through `chromedriver` by the WebDriver protocol.

use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use faasm_harness::skip;
use faasm_testkit::client::agent;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use rustix::process::{Pid, Signal, geteuid, kill_process_group};
use serde_json::{Value, json};

/// WebDriver's characters for keys.
pub const ENTER: &str = "\u{e007}";
pub const TAB: &str = "\u{e004}";
pub const DOWN: &str = "\u{e015}";

/// These flags keep it from connecting to anything but the given address.
const FLAGS: [&str; 10] = [
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--disable-dev-shm-usage",
    "--no-first-run",
    "--no-proxy-server",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
];

/// A browser with one tab. Dropping it kills its processes.
pub struct Browser {
    driver: Child,
    session: String,
    profile: tempfile::TempDir,
}

impl Browser {
    /// Starts the browser, or reports a skip.
    pub fn start() -> Option<Self> {
        let profile = tempfile::tempdir().expect("a temporary directory");
        let mut command = Command::new("chromedriver");
        command.arg("--port=0").env("TMPDIR", profile.path()).process_group(0);
        let Ok(mut driver) = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn() else {
            skip("chromedriver is not installed; run `./scripts/setup --browser`");
            return None;
        };
        let message = BufReader::new(driver.stdout.as_mut().expect("a pipe")).lines();
        let port = message.map_while(Result::ok).find_map(|line| {
            line.split_once("successfully on port ")?.1.trim_end_matches('.').parse::<u16>().ok()
        });
        let session = format!("http://127.0.0.1:{}/session", port.expect("chromedriver listens"));
        let mut browser = Self { driver, session, profile };
        let mut flags = FLAGS.map(str::to_owned).to_vec();
        flags.push(format!("--user-data-dir={}", browser.profile.path().display()));
        flags.extend(geteuid().is_root().then(|| "--no-sandbox".to_owned()));
        let wanted =
            json!({ "acceptInsecureCerts": true, "goog:chromeOptions": { "args": flags } });
        let made = browser.post("", json!({ "capabilities": { "alwaysMatch": wanted } }));
        browser.session += &format!("/{}", made["sessionId"].as_str().expect("a session"));
        browser.post("/timeouts", json!({ "implicit": WAIT_TIMEOUT.as_millis() }));
        browser.resize(1200);
        Some(browser)
    }

    pub fn open(&self, url: &str) {
        self.post("/url", json!({ "url": url }));
    }

    pub fn click(&self, selector: &str) {
        self.post(&format!("{}/click", self.element(selector)), json!({}));
    }

    /// Focuses an element and types into it. A file input takes a path.
    pub fn type_into(&self, selector: &str, text: &str) {
        self.post(&format!("{}/value", self.element(selector)), json!({ "text": text }));
    }

    /// Presses keys, wherever the focus is.
    pub fn press(&self, keys: &str) {
        let stroke = |key| ["keyDown", "keyUp"].map(|kind| json!({ "type": kind, "value": key }));
        let actions: Vec<_> = keys.chars().flat_map(stroke).collect();
        self.post(
            "/actions",
            json!({ "actions": [{ "type": "key", "id": "k", "actions": actions }] }),
        );
    }

    /// Waits for a dialog, accepts it, and returns its text.
    pub fn confirm(&self) -> String {
        let text = wait_for("a dialog to open", WAIT_TIMEOUT, || {
            let response = agent().get(format!("{}/alert/text", self.session)).call();
            let mut response = response.expect("chromedriver should respond");
            let body = response.body_mut().read_json::<Value>().expect("JSON");
            body["value"].as_str().map(str::to_owned)
        });
        self.post("/alert/accept", json!({}));
        text
    }

    /// Clicks an element that saves a file of this name, and returns the file's content.
    pub fn download(&self, selector: &str, name: &str) -> Vec<u8> {
        let directory = self.profile.path().join("downloads");
        let params = json!({ "behavior": "allow", "downloadPath": directory });
        self.post(
            "/goog/cdp/execute",
            json!({ "cmd": "Page.setDownloadBehavior", "params": params }),
        );
        self.click(selector);
        // The file gets its final name, or its content, only when the download is complete.
        wait_for("the download to complete", WAIT_TIMEOUT, || {
            std::fs::read(directory.join(name)).ok().filter(|bytes| !bytes.is_empty())
        })
    }

    pub fn evaluate(&self, expression: &str) -> Value {
        self.post("/execute/sync", json!({ "script": format!("return {expression}"), "args": [] }))
    }

    /// Waits until exactly this many matching elements contain a text.
    pub fn expect(&self, count: u64, selector: &str, text: &str) {
        let all = format!("[...document.querySelectorAll({})]", json!(selector));
        let counted = format!("{all}.filter(e => e.textContent.includes({})).length", json!(text));
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while self.evaluate(&counted) != count {
            let page = self.evaluate("document.body.innerText");
            assert!(Instant::now() < deadline, "not {count} of `{selector}` with {text}: {page}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    pub fn resize(&self, width: u32) {
        let screen =
            json!({ "width": width, "height": 900, "deviceScaleFactor": 1, "mobile": false });
        self.emulate("setDeviceMetricsOverride", screen);
    }

    pub fn prefer_dark(&self) {
        let features = json!([{ "name": "prefers-color-scheme", "value": "dark" }]);
        self.emulate("setEmulatedMedia", json!({ "features": features }));
    }

    /// Exceptions and violations of the security policy, but not error responses.
    pub fn errors(&self) -> Vec<Value> {
        let log = self.post("/se/log", json!({ "type": "browser" }));
        let is_error = |entry: &&Value| entry["level"] == "SEVERE" && entry["source"] != "network";
        log.as_array().expect("a log").iter().filter(is_error).cloned().collect()
    }

    fn emulate(&self, what: &str, params: Value) {
        self.post(
            "/goog/cdp/execute",
            json!({ "cmd": format!("Emulation.{what}"), "params": params }),
        );
    }

    fn element(&self, selector: &str) -> String {
        let found = self.post("/element", json!({ "using": "css selector", "value": selector }));
        let id = found.as_object().and_then(|found| found.values().next()?.as_str());
        format!("/element/{}", id.expect("an element"))
    }

    fn post(&self, path: &str, body: Value) -> Value {
        let sent = agent().post(format!("{}{path}", self.session)).send_json(&body);
        let mut response = sent.expect("chromedriver responds");
        let value = response.body_mut().read_json::<Value>().expect("JSON")["value"].take();
        assert_eq!(response.status(), 200, "{path} {body}: {}", value["message"]);
        value
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.driver), Signal::KILL);
        let _ = self.driver.wait();
    }
}
