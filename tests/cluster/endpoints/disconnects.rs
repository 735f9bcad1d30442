//! The option `--on-disconnect`.

use std::io::Write;

use faasm::api::calls::{CALL_HEADER, CallsView};
use faasm::wire::function::package::{Package, PackageLayer, PackagePart};
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use serde_json::Value;

use super::streaming::assert_cancelled;
use super::{Site, header, read_until};

#[test]
fn a_call_finishes_after_its_client_has_left() {
    let site = Site::start(2, "");
    let assert_finishes = |call: &str| {
        assert_eq!(site.cluster.record(1, call, "20s").result, Some(0));
        assert_eq!(site.cluster.run_ok(&["logs", call]), "begin 7\nend 7\n");
    };
    for (function, node) in [("alice/local", "n1"), ("alice/remote", "n2")] {
        site.upload_webhook(function, &["--pin", node, "--on-disconnect", "finish"]);
        let before_head = site.send_head(&format!("POST /{function}/slow?7"), "");
        let call = wait_for("the call to be listed", WAIT_TIMEOUT, || {
            let listed =
                site.cluster.request(1, &format!("GET /v1/calls?function={function}"), b"");
            listed.json::<CallsView>().calls.pop()
        });
        drop(before_head);
        assert_finishes(&call.call);
        for method in ["GET", "HEAD"] {
            let line = format!("{method} /{function}/stream?7");
            let head = read_until(&mut site.send_head(&line, ""), "\r\n\r\n");
            assert_finishes(header(&head, CALL_HEADER).unwrap());
        }
    }
    site.cluster.run_ok(&["config", "alice/local", "--on-disconnect", "cancel"]);
    let head = read_until(&mut site.send_head("GET /alice/local/stream", ""), "tick");
    assert_cancelled(&site, &head);
}

#[test]
fn a_partial_request_body_still_cancels_the_call() {
    let site = Site::start(1, "");
    site.upload("alice/cgi", &["--public", "--on-disconnect", "finish"]);
    let mut client = site.send_head("POST /alice/cgi/echo", "content-length: 9\r\n");
    client.write_all(b"ping").unwrap();
    let head = read_until(&mut client, "ping");
    drop(client);
    assert_cancelled(&site, &head);
}

/// An empty function with empty layers of these names.
fn package(layers: &[&str]) -> Vec<u8> {
    let module = wat::parse_str(r#"(module (func (export "_start")))"#).unwrap();
    let archive = PackagePart::Inline(vec![0; 1024].into());
    let layer = |name: &&str| PackageLayer { name: (*name).to_owned(), archive: archive.clone() };
    let (module, layers) = (PackagePart::Inline(module.into()), layers.iter().map(layer).collect());
    Package { module, layers, defaults: Default::default() }.encode()
}

#[test]
fn python_endpoints_finish_by_default() {
    let cluster = Processes::up(1);
    let (python, other) = (package(&["faasm", "python"]), package(&["data"]));
    for (method, query, body, expected) in [
        ("PUT", "http", &other[..], None),
        ("PUT", "http", &python, Some("finish")),
        ("PATCH", "on_disconnect=cancel", &[], Some("cancel")),
        ("PUT", "keep_settings", &python, Some("cancel")),
        ("PATCH", "unset=on-disconnect", &[], Some("finish")),
        ("PATCH", "unset=http", &[], None),
        ("PATCH", "http", &[], Some("finish")),
    ] {
        let response = cluster.request(1, &format!("{method} /v1/functions/alice/f?{query}"), body);
        let view: Value = response.json();
        assert_eq!(
            (response.status, view["on_disconnect"].as_str()),
            (200, expected),
            "{query}: {view}"
        );
        assert!(view["settings"]["on_disconnect"].is_null(), "older clients reject this field");
    }
    for invalid in ["on_disconnect=finish", "http&on_disconnect=wait"] {
        assert_eq!(
            cluster.request(1, &format!("PUT /v1/functions/alice/f?{invalid}"), &other).status,
            400
        );
    }
}

#[test]
fn the_setting_is_not_stored_before_the_upgrade_is_finalized() {
    let cluster = Processes::with_environment(1, "", vec![("FAASM_TEST_PROTOCOL", "12-12".into())]);
    for (query, status) in [("http", 200), ("http&on_disconnect=finish", 400)] {
        let line = format!("PUT /v1/functions/alice/f?{query}");
        let response = cluster.request(1, &line, &package(&["faasm", "python"]));
        assert_eq!(response.status, status);
        assert!(response.text().contains("faasm upgrade finalize"), "{}", response.text());
        assert!(response.json::<Value>()["on_disconnect"].is_null());
    }
}
