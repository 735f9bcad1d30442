//! Tokens, domains and limits.

use std::io::Write;

use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

use super::{Site, read_until};

#[test]
fn tokens_domains_and_quotas_decide_who_reaches_a_function() {
    let site = Site::start(1, "");
    let alice = site.cluster.add_user("alice", &["--domain", "shop.test"]).token;
    let bob = site.cluster.add_user("bob", &["--requests", "1"]).token;
    site.upload("alice/private", &[]);
    site.upload("alice/public", &["--public", "--domain", "shop.test"]);
    site.upload("bob/public", &["--public"]);
    let with_token = |path: &str, token: &str| {
        site.curl(path, &["-H", &format!("Authorization: Bearer {token}")])
    };

    assert_eq!(site.curl("/alice/private", &[]).status, 401);
    assert_eq!(with_token("/alice/private", &bob).status, 403);
    let own = with_token("/alice/private", &alice);
    assert_eq!(own.variable("REMOTE_USER").as_deref(), Some("alice"));
    assert!(!own.text().contains(&alice));
    assert!(with_token("/alice/private/trap", &alice).text().contains("unreachable"));
    let preflight = [
        "-X",
        "OPTIONS",
        "-H",
        "Origin: http://a.test",
        "-H",
        "Access-Control-Request-Method: PUT",
    ];
    assert_eq!(site.curl("/alice/private", &preflight).status, 204);

    assert_eq!(with_token("/alice/public", &bob).variable("HTTP_AUTHORIZATION"), None);
    let foreign = with_token("/alice/public", "key").variable("HTTP_AUTHORIZATION");
    assert_eq!(foreign.as_deref(), Some("Bearer key"));

    let by_host = site.curl("/alice/private", &["-H", "Host: shop.test"]);
    assert_eq!(by_host.variable("SCRIPT_NAME").as_deref(), Some(""));
    assert_eq!(by_host.variable("PATH_INFO").as_deref(), Some("/alice/private"));

    wait_for("bob's quota is reached", WAIT_TIMEOUT, || {
        (site.curl("/bob/public/hello", &[]).status == 429).then_some(())
    });
    assert_eq!(site.curl("/alice/public/hello", &[]).status, 200);
}

#[test]
fn large_bodies_and_slow_clients_are_cut_off() {
    let site = Site::start(1, "body_bytes = \"100KiB\"\nclient_timeout = \"2s\"");
    site.upload("alice/cgi", &["--public"]);
    let mut slow_sender = site.send_head("POST /alice/cgi/count", "content-length: 10\r\n");
    slow_sender.write_all(b"12345").unwrap();
    let mut slow_reader = site.send_head("GET /alice/cgi/zeros?1000000000000", "");
    let head = read_until(&mut slow_reader, "\r\n\r\n");

    let body = vec![0; 200 << 10];
    assert_eq!(site.post("/alice/cgi/count", &[], &body).status, 413);
    let chunked = ["-H", "Transfer-Encoding: chunked"];
    assert_eq!(site.post("/alice/cgi/count", &chunked, &body).status, 413);

    assert!(read_until(&mut slow_sender, "\r\n").contains("408"));
    super::streaming::assert_cancelled(&site, &head);
}
