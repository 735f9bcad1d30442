//! Web endpoints on the command line: upload options, domains, listeners, `run` and `dev`.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command};

use faasm::api::calls::{FunctionView, FunctionsView};
use faasm_harness::skip;
use faasm_testkit::client::agent;
use faasm_testkit::commands::{binary, succeeds};
use faasm_testkit::guests::{guest, guest_bytes};
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use rustix::process::{Pid, Signal, geteuid, kill_process};

/// Runs `faasm upload FUNCTION` with the test's module and returns the result, or else stderr.
fn upload(cluster: &Processes, function: &str, options: &str) -> Result<FunctionView, String> {
    let mut command = cluster.command(&["upload", "--json", function]);
    command.arg(guest("endpoint/named")).args(["--env", &format!("NAME={function}")]);
    let output = command.args(options.split_whitespace()).output().unwrap();
    match output.status.success() {
        true => Ok(serde_json::from_slice(&output.stdout).unwrap()),
        false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
    }
}

fn assert_rejected(result: Result<FunctionView, String>, words: &str) {
    let message = result.expect_err("the upload should be rejected");
    assert!(message.contains(words), "{message}");
}

/// The body of the response, if it came from the test's module.
fn get(url: &str, host: Option<&str>) -> Option<String> {
    let request = host.iter().fold(agent().get(url), |request, host| request.header("host", *host));
    let mut response = request.call().unwrap();
    (response.status() == 201).then(|| response.body_mut().read_to_string().unwrap())
}

fn web_url(cluster: &Processes, node: usize) -> Option<String> {
    cluster.ready(node).expect("the node should respond").1.web
}

#[test]
fn a_domain_needs_a_grant_and_belongs_to_one_function() {
    let cluster = Processes::up(1);
    let web = web_url(&cluster, 1).expect("a new cluster should have a listener");
    let served = || get(&web, Some("Hooks.Example.org.:443"));
    let claim =
        |function| upload(&cluster, function, "--http --public --domain HOOKS.example.org.");
    let grant = |user, domain| cluster.run_ok(&["user", "set", user, "--domain", domain]);
    cluster.add_user("alice", &["--net", "*:443"]);
    cluster.add_user("bob", &["--domain", "hooks.example.org"]);

    assert_rejected(claim("alice/a"), "faasm user set alice --domain hooks.example.org");
    let listed = grant("alice", "*.example.org");
    assert!(listed.contains("*:443") && listed.contains("*.example.org"), "{listed}");
    assert_eq!(claim("alice/a").unwrap().settings.domains, ["hooks.example.org"]);
    assert_eq!(served().as_deref(), Some("alice/a"));
    assert_rejected(claim("alice/b"), "served by alice/a");
    assert_rejected(claim("bob/b"), "another user");

    grant("alice", "none");
    assert_eq!(served(), None);
    claim("bob/b").unwrap();
    grant("alice", "hooks.example.org");
    assert_eq!(served().as_deref(), Some("bob/b"), "a restored grant should not take the domain");
    cluster.run_ok(&["cluster", "down"]);
    cluster.restart();
    assert_eq!(served().as_deref(), Some("bob/b"));
    cluster.run_ok(&["delete", "bob/b"]);
    assert_eq!(served().as_deref(), Some("alice/a"));
}

#[test]
fn listeners_open_only_on_request_and_uploads_report_the_url() {
    let cluster = Processes::up(1);
    cluster.run_ok(&["cluster", "down"]);
    // An earlier release did not create this file.
    fs::remove_file(cluster.dir().join("web.toml")).unwrap();
    cluster.restart();
    assert_eq!(web_url(&cluster, 1), None);
    let mut command = cluster.command(&["upload", "alice/a", "--http"]);
    let output = command.arg(guest("endpoint/named")).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("cluster up --web"), "{output:?}");

    cluster.run_ok(&["cluster", "down"]);
    let printed = cluster.run_ok(&["cluster", "up", "--web"]);
    let web = web_url(&cluster, 1).unwrap();
    assert!(printed.contains(&web), "{printed}");
    let url = upload(&cluster, "alice/a", "--http").unwrap().url.unwrap();
    assert_eq!(url, format!("{web}/alice/a/"));
    assert_eq!(upload(&cluster, "alice/plain", "").unwrap().url, None);
    let listed: FunctionsView =
        serde_json::from_str(&cluster.run_ok(&["functions", "--json"])).unwrap();
    assert_eq!(listed.functions[0].url.as_ref(), Some(&url));

    assert_eq!(get(&format!("{url}x%20y"), None).as_deref(), Some("alice/a"));
    let is_listed = || {
        let calls = cluster.run_ok(&["ps", "--all"]);
        calls.lines().any(|line| line.contains("201") && line.contains("GET /alice/a/x%20y"))
    };
    wait_for("the request is listed", WAIT_TIMEOUT, || is_listed().then_some(()));
    assert!(cluster.run_ok(&["status", "alice/a"]).contains("GET /alice/a/x%20y"));
}

#[test]
fn invalid_endpoint_options_are_rejected_by_the_client_and_the_node() {
    let cluster = Processes::up(1);
    assert_rejected(upload(&cluster, "alice/a", "--public"), "require --http");
    assert_rejected(upload(&cluster, "alice/a", "--http --domain https://a.org"), "without scheme");
    for (query, status) in [("http&public", 200), ("public", 400), ("http&domain=a.org:80", 400)] {
        let wasm = guest_bytes("endpoint/named");
        let response = cluster.request(1, &format!("PUT /v1/functions/alice/a?{query}"), &wasm);
        assert_eq!(response.status, status, "{query}: {}", response.text());
    }
    let settings = [("faasm-settings", r#"{"ca_certificates":"text"}"#)];
    let response =
        cluster.try_request_with(1, "PUT /v1/functions/alice/a", b"", &settings).unwrap();
    assert!(response.text().contains("no certificate found"), "{}", response.text());

    let read = |name: &str| fs::read_to_string(cluster.dir().join("ca").join(name)).unwrap();
    let with_ca = |text: String| {
        let file = cluster.dir().join("bundle.pem");
        fs::write(&file, text).unwrap();
        upload(&cluster, "alice/a", &format!("--net-ca {}", file.display()))
    };
    let uploaded = with_ca(read("ca-key.pem") + &read("ca.pem")).unwrap();
    assert_eq!(uploaded.settings.ca_certificates.trim(), read("ca.pem").trim());
    assert_rejected(with_ca(read("ca.pem").repeat(100)), "pass only your own CA");
}

#[test]
fn only_the_node_that_receives_an_upload_compiles_it() {
    let cluster = Processes::up(3);
    let compilations = |node| cluster.metric(node, "faasm_module_compile_seconds_count", "");
    let call_without_compiling = |node| {
        let response = cluster.invoke(node, "echo", &format!("node=n{node}"), b"x");
        assert_eq!(response.text(), "x");
        assert_eq!(compilations(node).unwrap_or(0.0), 0.0, "n{node} compiled the module");
    };
    cluster.must_upload(1, "echo", "");
    call_without_compiling(2);
    assert_eq!(compilations(1), Some(1.0));
    cluster.run_ok(&["cluster", "down"]);
    cluster.restart();
    call_without_compiling(1);
    call_without_compiling(3);
}

/// A `faasm run` or `faasm dev` on a temporary node, whose output goes to a file.
struct Serving<'a> {
    child: Child,
    project: &'a Path,
}

impl<'a> Serving<'a> {
    fn start(project: &'a Path, command: &str) -> Self {
        let log = File::create(project.join("log")).unwrap();
        let mut faasm = Command::new(binary());
        faasm.args([command, "--temporary"]).current_dir(project);
        let child = faasm.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
        Self { child, project }
    }

    /// Waits for a line that contains `words`, and returns the rest of that line.
    fn shows(&self, words: &str) -> String {
        wait_for(words, 4 * WAIT_TIMEOUT, || {
            let log = fs::read_to_string(self.project.join("log")).unwrap();
            Some(log.split_once(words)?.1.split_once('\n')?.0.to_owned())
        })
    }

    fn stop(mut self) {
        kill_process(Pid::from_child(&self.child), Signal::TERM).unwrap();
        assert!(
            wait_for("the process exits", WAIT_TIMEOUT, || self.child.try_wait().unwrap())
                .success()
        );
    }
}

impl Drop for Serving<'_> {
    fn drop(&mut self) {
        let _exited = self.child.kill().and_then(|()| self.child.wait());
    }
}

#[test]
fn run_and_dev_serve_an_endpoint_and_show_its_requests() {
    let project = tempfile::tempdir().unwrap();
    let save = |name: &str| {
        let manifest = format!(
            "name = 'hook'\nbuild = {{ command = 'true', module = '{}' }}\n\
             upload = {{ http = true, env = {{ NAME = '{name}' }} }}",
            guest("endpoint/named").display()
        );
        fs::write(project.path().join("faasm.toml"), manifest).unwrap();
    };
    save("first");
    for command in ["run", "dev"] {
        let serving = Serving::start(project.path(), command);
        let url = serving.shows("Serving admin/hook at ");
        assert_eq!(get(&format!("{url}one"), None).as_deref(), Some("first"));
        serving.shows("] serving /one");
        serving.shows("] GET /admin/hook/one 201");
        if command == "dev" {
            save("second");
            wait_for("the reload", 4 * WAIT_TIMEOUT, || {
                get(&url, None).filter(|body| body == "second")
            });
        }
        serving.stop();
    }
}

#[test]
fn a_temporary_node_serves_other_accounts_only_its_public_endpoints() {
    /// An id without a name.
    const OTHER_USER: u32 = 54_321;
    if !geteuid().is_root() {
        return skip("only root can send a request as another user");
    }
    for (public, status) in [(false, "401"), (true, "201")] {
        let project = tempfile::tempdir().unwrap();
        let manifest = format!(
            "name = 'hook'\nbuild = {{ command = 'true', module = '{}' }}\n\
             upload = {{ http = true, public = {public}, env = {{ NAME = 'hook' }} }}",
            guest("endpoint/named").display()
        );
        fs::write(project.path().join("faasm.toml"), manifest).unwrap();
        let serving = Serving::start(project.path(), "run");
        let url = serving.shows("Serving admin/hook at ");
        let mut curl = Command::new("curl");
        curl.args(["-qs", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}", &url]);
        assert_eq!(succeeds(curl.uid(OTHER_USER).current_dir("/")), status);
        serving.stop();
    }
}
