//! Stacks and profiles on a call's page, in a browser.

use serde_json::Value;

use super::stacks::upload_hangs;
use super::{DebugSession, marked};
use crate::monitor::browser::Browser;

/// A module chooses the names of its functions.
const MARKUP: &str = "<b id=made>&amp;</b>";

#[test]
fn the_page_of_a_call_shows_its_stacks_and_its_profile_as_text() {
    let Some(browser) = Browser::start() else { return };
    let session = DebugSession::new(1);
    upload_hangs(&session, "admin", 1);
    let child = format!(
        r#"(module (memory (export "memory") 1) (func (@name "{MARKUP}") (export "_start") (loop (br 0))))"#
    );
    std::fs::write(session.path("markup.wasm"), wat::parse_str(child).unwrap()).unwrap();
    session.run_ok("upload sleeper markup.wasm");
    let call = session.run_ok("invoke --async hangs").stdout.trim().to_owned();
    session.wait_for_stack(&call, &[MARKUP, "threads 1-2", &marked("hangs.c", "compute")]);

    browser.open(&format!("{}/#/calls/{call}", session.cluster.base(1)));
    browser.click("[name=stacks]");
    browser.expect(1, ".stack h3", "2 threads of admin/hangs: blocked");
    browser.expect(1, ".stack pre", &format!("wait_for_lock at {}", marked("hangs.c", "lock")));
    browser.expect(1, ".stack pre", MARKUP);

    browser.click("[name=profile]");
    browser.expect(1, "td.name", "compute");
    browser.expect(1, ".flame button", MARKUP);
    browser.expect(0, ".flame button", "wait_for_lock");
    browser.click(".choice [aria-pressed=false]");
    browser.expect(1, ".flame button", "wait_for_lock");
    browser.expect(0, "#made", "");
    assert_eq!(browser.errors(), Vec::<Value>::new());
}
