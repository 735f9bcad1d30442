//! The web UI, in a browser.

use faasm::api::query::encode;
use faasm_testkit::client::agent;
use faasm_testkit::guests::guest;
use faasm_testkit::processes::Processes;
use serde_json::Value;

use super::browser::{Browser, DOWN, ENTER, TAB};
use super::{CLUSTER, fan_of_three};

/// Text that would become an element or change a path if it were not escaped.
pub const MARKUP: &str = "<b id=\"made\">ü&amp; #?%</b>";

/// Starts a browser on the overview that n3 of [`CLUSTER`] serves, or reports a skip.
fn open_overview() -> Option<Browser> {
    let browser = Browser::start()?;
    browser.open(CLUSTER.base(3));
    browser.expect(1, ".tile", "3 of 3");
    Some(browser)
}

#[test]
fn the_overview_shows_the_nodes_in_both_themes_and_text_cannot_become_markup() {
    let Some(browser) = open_overview() else { return };
    browser.expect(3, ".nodes .gauge", "Disk");
    fits_a_phone(&browser);
    let background = "getComputedStyle(document.body).backgroundColor.match(/\\d+/)[0] < 50";
    assert_eq!(browser.evaluate(background), false);
    browser.prefer_dark();
    assert_eq!(browser.evaluate(background), true);
    assert_eq!(browser.errors(), Vec::<Value>::new());
    let markup = "(() => { try { document.body.innerHTML = '' } catch (e) { return e.name } })()";
    assert_eq!(browser.evaluate(markup), "TypeError", "the policy lets text become markup");
}

pub fn fits_a_phone(browser: &Browser) {
    browser.resize(360);
    assert_eq!(browser.evaluate("document.documentElement.scrollWidth <= innerWidth"), true);
    browser.resize(1200);
}

pub fn upload(browser: &Browser, source: &str) {
    browser.press("4");
    browser.type_into("[name=module]", guest(source).to_str().expect("a path"));
    browser.click("form .primary");
}

#[test]
fn a_function_is_uploaded_and_invoked() {
    let Some(browser) = Browser::start() else { return };
    let cluster = Processes::up(1);
    browser.open(cluster.base(1));
    browser.expect(1, ".tile", "1 of 1");
    upload(&browser, "args");
    browser.expect(1, "h1", "admin/args");
    fits_a_phone(&browser);
    browser.type_into("[name=args]", &format!("first '{MARKUP}{ENTER}"));
    browser.expect(1, "[role=alert]", "not closed");
    browser.press(&format!("'{ENTER}"));
    browser.expect(1, ".bytes", &format!("first\n{MARKUP}\n"));
    browser.expect(1, ".log", &format!("last: {MARKUP}"));
    browser.expect(0, "#made", "");
    assert_eq!(browser.errors(), Vec::<Value>::new());
}

#[test]
fn a_call_tree_is_found_and_explored_with_the_keyboard() {
    let Some(browser) = open_overview() else { return };
    let root = fan_of_three();
    browser.press("2");
    browser.expect(1, "tbody tr", &root);
    fits_a_phone(&browser);
    browser.press(&format!("/{root}{ENTER}"));
    browser.expect(3, ".span", "alice/sleepn2");
    browser.expect(1, ".flame [title*='3 calls']", "alice/sleep on n2");
    fits_a_phone(&browser);
    for _ in 0..10 {
        if browser.evaluate("document.activeElement.matches('.span a')") == false {
            browser.press(TAB);
        }
    }
    browser.press(&format!("{DOWN}{ENTER}"));
    browser.expect(1, "h1", "alice/sleep");
    assert_eq!(browser.errors(), Vec::<Value>::new());
}

#[test]
fn a_running_job_shows_its_log_ranks_and_messages() {
    let Some(browser) = open_overview() else { return };
    upload(&browser, "mpi/watched");
    browser.type_into("[name=mpi]", &format!("4{ENTER}"));
    browser.expect(1, ".log", "waiting");
    browser.press("3");
    browser.expect(1, "tbody tr", "admin/watchedrunning4");
    browser.click("tbody a");
    browser.expect(3, ".span", "MPI_Barrier");
    browser.expect(1, ".matrix [title^='rank 2 to rank 3']", "300 B");
    fits_a_phone(&browser);
    CLUSTER.request(1, "PUT /v1/state/admin/go", b"now");
    browser.expect(1, ".log", "waiting\nwent");
    browser.expect(1, ".title .badge", "ok");
    browser.expect(1, ".matrix [title^='rank 2 to rank 3']", "300 B");
    assert_eq!(browser.errors(), Vec::<Value>::new());
}

#[test]
fn a_job_shows_its_suspension_and_checkpoints() {
    let Some(browser) = open_overview() else { return };
    let module = std::fs::read(guest("mpi/checkpoint_files")).unwrap();
    CLUSTER.request(1, "PUT /v1/functions/alice/saved", &module);
    let job = CLUSTER.submit(1, "saved", "mpi=2&stdin&checkpoint", b"a");
    browser.evaluate(&format!("location.hash = '#/calls/{job}'"));
    browser.expect(1, ".log", "step a");
    CLUSTER.run_ok(&["suspend", &job]);
    browser.expect(1, ".title .badge", "suspended");
    CLUSTER.run_ok(&["resume", &job, "--detach"]);
    browser.expect(1, ".events tbody tr", "From checkpoint 1");
    browser.expect(3, ".timeline .mark", "");
    fits_a_phone(&browser);
    CLUSTER.run_ok(&["cancel", &job]);
    assert_eq!(browser.errors(), Vec::<Value>::new());
}

#[test]
fn a_lock_shows_its_holder_and_a_shard_its_values() {
    let Some(browser) = open_overview() else { return };
    let key = encode(MARKUP);
    CLUSTER.must_upload(1, "holder", "");
    CLUSTER.request(1, &format!("PUT /v1/state/alice/{key}"), MARKUP.as_bytes());
    let lock = |ms: u32| {
        CLUSTER.submit(1, "holder", &format!("arg=line&arg={key}&arg=write&arg={ms}"), b"")
    };
    let holder = lock(600_000);
    browser.press("6");
    browser.expect(1, "h2", MARKUP);
    let waiter = lock(0);
    browser.expect(1, "tbody tr", &format!("waiting to write{}", &holder[..8]));
    browser.click("h2 a");
    browser.expect(1, ".bytes", MARKUP);
    browser.expect(0, "#made", "");
    browser.click(&format!("a[title='{holder}']"));
    browser.click(".danger");
    browser.confirm();
    browser.expect(1, ".title .badge", "cancelled");
    assert_eq!(CLUSTER.record(1, &waiter, "20s").result, Some(0));

    // The view lists the values of the first user who has any.
    CLUSTER.request(1, "PUT /v1/state/admin/listed", b"abc");
    browser.press("5");
    browser.expect(128, ".shards button", "");
    browser.click(".shards .used");
    browser.expect(1, ".foot", "1 listed value, 3 B");
    fits_a_phone(&browser);
    assert_eq!(browser.errors(), Vec::<Value>::new());
}

#[test]
fn the_page_uploads_an_endpoint_and_shows_its_requests() {
    let Some(browser) = Browser::start() else { return };
    let cluster = Processes::up(1);
    browser.open(cluster.base(1));
    browser.expect(1, ".tile", "1 of 1");
    browser.press("4");
    browser.type_into("[name=module]", guest("endpoint/named").to_str().expect("a path"));
    browser.click("[name=endpoint] [value=public]");
    browser.type_into("[name=domain]", &format!("A.example, b.example{ENTER}"));
    browser.expect(1, ".facts dd", "a.example, b.example");
    let url = browser.evaluate("document.querySelector('.facts a').href");
    let response = agent().get(format!("{}&lt;b", url.as_str().unwrap())).call().unwrap();
    assert_eq!(response.status(), 201);
    browser.expect(1, "tbody tr", "GET /admin/named/&lt;b201");
    fits_a_phone(&browser);
    browser.click("tbody a");
    browser.expect(1, ".facts dd", "GET /admin/named/&lt;b");
    assert_eq!(browser.errors(), Vec::<Value>::new());
}

#[test]
fn over_tls_the_page_requires_a_token_and_shows_only_the_users_resources() {
    let Some(browser) = Browser::start() else { return };
    let cluster = Processes::with_options(1, "[gateway]\ntls = true\n");
    let alice = cluster.add_user("alice", &[]);
    for name in ["alice/mine", "admin/other"] {
        cluster.run_ok(&["upload", name, guest("echo").to_str().expect("a path")]);
    }
    browser.open(&format!("{}/#/functions", cluster.base(1)));
    browser.type_into("[name=token]", &format!("wrong{ENTER}"));
    browser.expect(1, "[role=alert]", "The token is invalid");
    browser.press(&format!(" {} {ENTER}", alice.token));
    browser.expect(1, "tbody tr", "alice/mine");
    browser.expect(0, "tbody tr", "other");
    cluster.run_ok(&["user", "rm", "alice"]);
    browser.expect(1, "h2", "Sign in");
    assert_eq!(browser.errors(), Vec::<Value>::new());
}
