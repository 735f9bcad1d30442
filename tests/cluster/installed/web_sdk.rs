//! The SDKs' support for serving HTTP and calling out, in C, Rust and Go.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Command;

use faasm::api::calls::CALL_HEADER;
use faasm_harness::skip;
use faasm_testkit::client::agent;
use faasm_testkit::go;
use faasm_testkit::guests::guest;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use serde_json::json;

use super::{Home, source, succeeds};
use crate::monitor::browser::Browser;

/// One node, and a user who deploys to it.
pub struct Site {
    pub home: Home,
    pub cluster: Processes,
}

impl Site {
    pub fn new() -> Self {
        Self { home: Home::new(), cluster: Processes::up(1) }
    }

    pub fn faasm(&self, line: &str) -> Command {
        let mut command = self.home.faasm(line);
        command.env("FAASM_DATA_DIR", self.cluster.dir());
        go::configure(&mut command);
        command
    }

    /// Runs an upload, and returns the endpoint's URL, which ends in a slash.
    pub fn deploy(upload: &mut Command) -> String {
        let printed = succeeds(upload);
        let url = printed.split_whitespace().find(|word| word.starts_with("http://"));
        url.expect("the upload should print the URL").to_owned()
    }

    pub fn c_endpoint(&self) -> String {
        Self::deploy(self.faasm("upload --http --public alice/c").arg(guest("web_sdk/endpoint")))
    }

    fn rust_project(&self, name: &str) {
        self.home.ok(&format!("new {name} --lang rust --template http"));
        let program = source(&format!("tests/guests/web_sdk/{name}.rs"));
        self.home.write(&format!("{name}/src/main.rs"), program);
    }

    fn go_project(&self, name: &str) {
        // The package comes from the binary, as its README describes.
        let sdk = Path::new(self.home.ok("sdk").trim_end()).join("../go");
        go::write_module(&self.home.path(name), name, "1.21", &sdk);
        let program = source(&format!("tests/guests/web_sdk/{name}.go"));
        self.home.write(&format!("{name}/main.go"), program);
        let build = format!("[build]\ncommand = 'GOOS=wasip1 GOARCH=wasm go build -o {name}.wasm'");
        self.home.write(&format!("{name}/faasm.toml"), build);
    }

    fn check_that_variables_are_not_headers(&self, function: &str, url: &str) {
        succeeds(&mut self.faasm(&format!(
            "config {function} --secret HTTP_PASSWORD=secret --env CONTENT_TYPE=own \
             --env CONTENT_LENGTH=own --env HTTP_COOKIE=id=own --env FAASM_REQUEST=HTTP_PASSWORD"
        )));
        let url = format!("{url}variables");
        assert_eq!(get(&url), (200, "none none none none secret".to_owned()));
        let request = agent().get(&url).header("Password", "a").header("Assigned", "b");
        let response = request.header("Content-Type", "c").header("Cookie", "id=d").call();
        assert_eq!(response.unwrap().body_mut().read_to_string().unwrap(), "a b c id=d secret");
    }

    fn check_that_events_end_after_a_disconnect(&self, function: &str, url: &str) {
        succeeds(&mut self.faasm(&format!("config {function} --on-disconnect finish")));
        assert_eq!(self.result_after_a_disconnect(&format!("{url}ticks")), Some(0));
    }

    fn result_after_a_disconnect(&self, url: &str) -> Option<u8> {
        let response = agent().get(url).call().unwrap();
        let call = response.headers()[CALL_HEADER].to_str().unwrap().to_owned();
        drop(response);
        self.cluster.record(1, &call, "30s").result
    }

    fn rust_endpoint(&self) -> String {
        self.rust_project("endpoint");
        Self::deploy(&mut self.faasm("upload --public --on-disconnect cancel alice/rust endpoint"))
    }
}

/// The `--net` rule that allows a URL.
pub fn rule_for(url: &str) -> &str {
    url.split('/').nth(2).expect("the URL should have a host")
}

pub fn has_go() -> bool {
    let version = Command::new("go").args(["list", "slices"]).output();
    let found = version.is_ok_and(|output| output.status.success());
    if !found {
        skip("Go 1.21 or later is not installed; run `./scripts/setup --ci`");
    }
    found
}

pub fn get(url: &str) -> (u16, String) {
    let mut response = agent().get(url).call().unwrap();
    (response.status().as_u16(), response.body_mut().read_to_string().unwrap())
}

fn check_shared_routes(url: &str) {
    let request = agent().put(format!("{url}x/y?a=1+%2B%C3%BC&&b&a=2&c%3D=%zz="));
    let request = request.header("X-Note", "one").header("X-Note", "two");
    let request = request.header("Cookie", "sid=0; id=a=1; id=2").content_type("text/csv");
    let mut response = request.send("the body").unwrap();
    assert_eq!(response.status(), 201);
    assert_eq!(
        response.body_mut().read_to_string().unwrap(),
        "PUT /x/y\n[a=1 +ü][b=][a=2][c==%zz=]\n1 +ü none\none, two none text/csv\na=1 none\nthe body"
    );
    assert!(get(url.trim_end_matches('/')).1.starts_with("GET /\n\n"));

    let large: Vec<u8> = (0..=250).cycle().take(1 << 20).collect();
    let mut echoed = agent().post(format!("{url}echo")).send(&large).unwrap();
    assert!(echoed.body_mut().read_to_vec().unwrap() == large);

    let events = "event: first\nid: 7\ndata: one\ndata: two\ndata: three\ndata: \n\n";
    assert_eq!(get(&format!("{url}events")), (200, events.to_owned()));
    let open = agent().get(format!("{url}events")).header("Last-Event-ID", "7").call().unwrap();
    let first_line = BufReader::new(open.into_body().into_reader()).lines().next();
    assert_eq!(first_line.unwrap().unwrap(), "data: 7");

    let truncated = agent().get(format!("{url}truncated")).call();
    assert!(truncated.and_then(|mut response| response.body_mut().read_to_vec()).is_err());
    let (status, body) = get(&format!("{url}fail"));
    assert!(status == 500 && !body.contains("secret"), "{status} {body}");
}

#[test]
fn c_helpers_read_requests_and_write_responses() {
    let site = Site::new();
    let url = site.c_endpoint();
    check_shared_routes(&url);
    assert_eq!(get(&format!("{url}invalid")), (200, "checked".to_owned()));

    let oracle = "import hmac\nb = bytes(range(255, 55, -1))\n\
                  for n in range(201): print(hmac.new(b[:200 - n], b[:n], 'sha256').hexdigest())";
    let expected = succeeds(Command::new("python3").args(["-c", oracle]));
    assert_eq!(get(&format!("{url}macs")).1.to_lowercase(), expected);
    site.check_that_variables_are_not_headers("alice/c", &url);
    site.check_that_events_end_after_a_disconnect("alice/c", &url);
}

#[test]
fn rust_reads_requests_and_writes_responses() {
    let site = Site::new();
    let url = site.rust_endpoint();
    check_shared_routes(&url);
    assert!(get(&format!("{url}a%2Fb%20c")).1.starts_with("GET /a%2Fb%20c\n"));
    site.check_that_variables_are_not_headers("alice/rust", &url);
    site.check_that_events_end_after_a_disconnect("alice/rust", &url);
    assert_eq!(site.result_after_a_disconnect(&format!("{url}truncated")), None);
    assert_eq!(site.result_after_a_disconnect(&format!("{url}download")), Some(0));
}

#[test]
fn go_package_reads_requests_and_writes_responses() {
    if !has_go() {
        return;
    }
    let site = Site::new();
    site.go_project("endpoint");
    let url = Site::deploy(&mut site.faasm("upload --http --public alice/go endpoint"));
    assert_eq!(get(&format!("{url}a%2Fb")), (201, "/a%2Fb 0 0\n".to_owned()));
    // The node does not buffer this much to determine the length.
    let body = ureq::SendBody::from_owned_reader(std::io::Cursor::new(vec![0; 9_000_000]));
    let mut response = agent().post(&url).send(body).unwrap();
    assert_eq!(response.body_mut().read_to_string().unwrap(), "/ -1 9000000\n");
    site.check_that_variables_are_not_headers("alice/go", &url);
    site.check_that_events_end_after_a_disconnect("alice/go", &url);
    assert_eq!(site.result_after_a_disconnect(&format!("{url}download")), Some(0));
}

#[test]
fn rust_client_streams_and_distinguishes_failures() {
    let site = Site::new();
    let url = site.c_endpoint();
    site.rust_project("client");
    site.home.write("client/faasm.toml", "");
    let run = format!("run client --net {} -- {url}", rule_for(&url));
    assert_eq!(succeeds(&mut site.faasm(&run)), "all is well");
}

#[test]
fn go_package_calls_out_and_uses_the_state() {
    if !has_go() {
        return;
    }
    let site = Site::new();
    let url = site.c_endpoint();
    site.go_project("client");
    let run = format!("run client --output stdout --net {} -- {url}", rule_for(&url));
    assert_eq!(succeeds(&mut site.faasm(&run)), "all is well");
}

#[test]
fn browser_keeps_cookies_and_receives_events() {
    let Some(browser) = Browser::start() else { return };
    let site = Site::new();
    for url in [site.c_endpoint(), site.rust_endpoint()] {
        browser.open(&format!("{url}page"));
        browser.expect(1, "h1", "none none");
        browser.open(&format!("{url}login"));
        browser.expect(1, "h1", "a=1 dark");
        assert_eq!(browser.evaluate("document.cookie"), "theme=dark");

        browser.evaluate(
            "(() => {
                window.received = [];
                window.source = new EventSource('events');
                for (const type of ['first', 'message']) {
                    source.addEventListener(type, (event) => received.push([type, event.data]));
                }
            })()",
        );
        // The second event responses the browser's reconnection, and its stream stays open.
        let expected = json!([["first", "one\ntwo\nthree\n"], ["message", "7"]]);
        wait_for("both events", WAIT_TIMEOUT, || {
            (browser.evaluate("received") == expected).then_some(())
        });

        let live_calls = || site.cluster.metric(1, "faasm_calls_live", "");
        wait_for("the stream's call", WAIT_TIMEOUT, || (live_calls() == Some(1.0)).then_some(()));
        browser.evaluate("source.close()");
        wait_for("the call is cancelled", WAIT_TIMEOUT, || {
            (live_calls() == Some(0.0)).then_some(())
        });
    }
}
