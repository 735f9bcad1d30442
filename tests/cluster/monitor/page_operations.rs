//! Versions, schedules, files, actors and repeated calls in the web UI, used in a browser.

use faasm::api::calls::FunctionView;
use faasm_testkit::guests::guest;
use faasm_testkit::processes::Processes;
use serde_json::Value;

use super::browser::{Browser, ENTER};
use super::page::{MARKUP, fits_a_phone, upload};
use super::records::{arguments, upload_outcomes};

/// Starts a node and a browser on its overview, or reports a skip.
fn open_overview() -> Option<(Browser, Processes)> {
    let browser = Browser::start()?;
    let cluster = Processes::up(1);
    browser.open(cluster.base(1));
    browser.expect(1, ".parts div", "Compiled code");
    Some((browser, cluster))
}

fn open(browser: &Browser, cluster: &Processes, view: &str) {
    browser.open(&format!("{}/#/{view}", cluster.base(1)));
}

#[test]
fn an_upload_keeps_the_settings_and_can_be_rolled_back() {
    let Some((browser, cluster)) = &open_overview() else { return };
    let current = || cluster.request(1, "GET /v1/functions/admin/args", b"").json::<FunctionView>();
    let echo = guest("echo");
    let settings = ["--retries", "2", "--env", "MODE=fast"];
    cluster.run_ok(&[&["upload", "args", echo.to_str().unwrap()], &settings[..]].concat());
    let first = current();
    upload(browser, "args");
    browser.expect(1, ".report", "Uploaded version 2.\nKept: ");
    let second = current();
    assert_eq!((second.retries, &second.settings.environment), (2, &first.settings.environment));
    assert_ne!(second.hash, first.hash);
    browser.click("[name=rollback]");
    browser.confirm();
    browser.expect(1, "tbody tr", "3 currentrollback to 1");
    assert_eq!(current().hash, first.hash);
    fits_a_phone(browser);
    let downloaded = browser.download("[name=download]", "args-v3.wasm");
    assert!(downloaded == std::fs::read(echo).unwrap(), "the download should be the module");
    assert_eq!(browser.errors(), Vec::<Value>::new());
}

/// The function is `echo`, so the output shows which input a call had.
#[test]
fn a_repeated_call_has_the_same_input_and_arguments() {
    let Some((browser, cluster)) = &open_overview() else { return };
    cluster.run_ok(&["upload", "echo", guest("echo").to_str().unwrap()]);
    cluster.run_ok(&["config", "echo", "--retries", "2", "--env", "MODE=fast"]);
    let get =
        |call: &str, what: &str| cluster.request(1, &format!("GET /v1/calls/{call}/{what}"), b"");
    for input in [MARKUP.as_bytes(), b"\xef\xbb\xbfa\r\nb", b"\xff\0"] {
        let invoke = "POST /v1/functions/admin/echo/invoke?arg=&arg=a%20%22b%27&arg=c%0Ad";
        let first = cluster.request(1, invoke, input).header("faasm-call-id").to_owned();
        open(browser, cluster, &format!("calls/{first}"));
        browser.expect(1, ".facts div", &format!("ID{first}"));
        browser.expect(1, ".facts div", "Version2");
        browser.click("[name=again]");
        browser.click("form .primary");
        browser.expect(1, ".title .badge", "ok");
        browser.expect(0, "#made", "");
        let second = browser.evaluate("location.hash.split('/').at(-1)");
        let second = second.as_str().unwrap();
        assert_ne!(second, first);
        assert_eq!(get(second, "output").body, input);
        assert_eq!(get(second, "request").text(), get(&first, "request").text());
    }
    assert_eq!(browser.errors(), Vec::<Value>::new());
}

#[test]
fn a_failing_function_shows_its_errors() {
    let Some((browser, cluster)) = &open_overview() else { return };
    let traps = wat::parse_str(r#"(module (func (export "_start") unreachable))"#).unwrap();
    assert_eq!(cluster.request(1, "PUT /v1/functions/alice/traps", &traps).status, 200);
    cluster.invoke(1, "traps", "", b"");
    open(browser, cluster, "functions");
    browser.expect(1, "td .badge", "1 (100%)");
    fits_a_phone(browser);
    open(browser, cluster, "functions/alice/traps");
    browser.expect(1, ".facts div", "Errors1 (100%)");
    browser.expect(1, "h2", "Recent failures");
    assert_eq!(browser.errors(), Vec::<Value>::new());
}

#[test]
fn a_call_links_to_its_failed_children() {
    let Some((browser, cluster)) = &open_overview() else { return };
    upload_outcomes(cluster, "f", "n1");
    let root = cluster.submit(1, "f", &arguments("f 8 0 1 7 1 trap"), b"");
    open(browser, cluster, &format!("calls/{root}"));
    browser.expect(1, ".head .badge", "8 succeeded, 2 failed");
    fits_a_phone(browser);
    browser.click("tbody a");
    browser.expect(1, ".title .badge", "returned 7");
    assert_eq!(browser.errors(), Vec::<Value>::new());
}

#[test]
fn a_schedule_is_paused_run_resumed_and_deleted() {
    let Some((browser, cluster)) = &open_overview() else { return };
    upload_outcomes(cluster, "f", "n1");
    cluster.run_ok(&["schedule", "add", "yearly", "@yearly", "alice/f", "--input", "4"]);
    browser.press("7");
    browser.click("[name=pause]");
    browser.expect(1, "tbody .badge", "paused");
    browser.click("[name=run]");
    browser.expect(1, ".title .badge", "returned 4");
    browser.press("7");
    browser.click("[name=resume]");
    browser.expect(0, "tbody .badge", "paused");
    browser.expect(1, "tbody .result", "returned 4");
    fits_a_phone(browser);
    open(browser, cluster, "functions/alice/f");
    browser.expect(1, "h1", "alice/f");
    browser.click(".title .danger");
    let question = browser.confirm();
    assert!(question.contains("will fail: alice/yearly"), "{question}");
    browser.expect(1, ".report", "schedule alice/yearly still calls alice/f");
    browser.press("7");
    browser.click("[name=delete]");
    browser.confirm();
    browser.expect(1, ".empty", "No schedules");
    assert_eq!(browser.errors(), Vec::<Value>::new());
}

#[test]
fn an_actor_is_invoked_upgraded_and_deleted() {
    let Some((browser, cluster)) = &open_overview() else { return };
    let module = guest("actors/probe");
    cluster.run_ok(&["upload", "probe", module.to_str().unwrap(), "--actor", "durable"]);
    open(browser, cluster, "functions/admin/probe");
    browser.type_into("[name=text]", "add 7");
    browser.type_into("[name=actor]", &format!("{MARKUP}{ENTER}"));
    browser.expect(1, ".title .badge", "ok");
    cluster.run_ok(&["config", "probe", "--log", "1KiB"]);
    browser.press("9");
    browser.expect(1, "td.name", MARKUP);
    browser.expect(0, "#made", "");
    fits_a_phone(browser);
    browser.click("[name=upgrade]");
    browser.expect(0, "[name=upgrade], .toast", "");
    browser.click("[name=delete]");
    browser.confirm();
    browser.expect(1, ".empty", "No actors");
    assert_eq!(browser.errors(), Vec::<Value>::new());
}

#[test]
fn files_are_uploaded_downloaded_and_deleted() {
    let Some((browser, cluster)) = &open_overview() else { return };
    let directory = "<b id=\"made\">ü #?%2F";
    let local = tempfile::tempdir().unwrap();
    let file = local.path().join("a&b.txt");
    std::fs::write(&file, MARKUP).unwrap();
    browser.press("8");
    browser.type_into("[name=directory]", &format!("{directory}{ENTER}"));
    browser.expect(1, "h1", &format!("admin/{directory}"));
    browser.type_into("[name=files]", file.to_str().unwrap());
    browser.click("form .primary");
    browser.expect(1, "tbody tr", "a&b.txt");
    assert_eq!(browser.download("tbody [name=download]", "a&b.txt"), MARKUP.as_bytes());
    fits_a_phone(browser);
    browser.click("tbody a");
    browser.expect(1, ".bytes", MARKUP);
    browser.expect(0, "#made", "");
    browser.click("h1 a");
    browser.expect(1, "tbody a", directory);
    browser.click("tbody [name=delete]");
    assert!(browser.confirm().contains("and everything in it"));
    browser.expect(1, ".empty", "No files");
    assert_eq!(
        cluster.request(1, "GET /v1/files/admin", b"").json::<Value>()["files"],
        Value::Array(vec![])
    );
    assert_eq!(browser.errors(), Vec::<Value>::new());
}
