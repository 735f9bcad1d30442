//! What reverse proxies depend on: forwarding headers, HTTP/1.0, probes and drained nodes.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use faasm_testkit::wait::WAIT_TIMEOUT;

use super::{Site, pattern, read_until};

/// The client's address and the URL, as the function sees them. `X-Forwarded-` precedes each header.
fn origin(site: &Site, peer: &str, forwarded: &[&str]) -> String {
    let headers: Vec<_> = forwarded.iter().map(|it| format!("-HX-Forwarded-{it}")).collect();
    let mut options = vec!["--interface", peer, "-HHost: a.test"];
    options.extend(headers.iter().map(String::as_str));
    let seen = site.curl("/alice/cgi", &options);
    ["REMOTE_ADDR", "REQUEST_SCHEME", "HTTP_HOST", "SERVER_PORT"]
        .map(|name| seen.variable(name).unwrap())
        .join(" ")
}

#[test]
fn only_trusted_proxies_describe_the_client() {
    let site = Site::start(1, r#"trusted_proxies = ["127.0.0.2", "10.0.0.0/8"]"#);
    site.upload("alice/cgi", &["--public"]);
    for (forwarded, expected) in [
        (&["For: 192.0.2.1", "Proto: HTTPS"][..], "192.0.2.1 https a.test 443"),
        (&["For: 192.0.2.9, 192.0.2.1", "For: 10.0.0.1"], "192.0.2.1 http a.test 80"),
        (&["For: [2001:db8::1]:5", "Host: b.test:81"], "2001:db8::1 http b.test:81 81"),
        (&["Proto: https", "Port: 8443"], "127.0.0.2 https a.test:8443 8443"),
        (&["Proto: https", "Port: 443"], "127.0.0.2 https a.test 443"),
        (&["For: 192.0.2.9, x", "Proto: x", "Host: a/b", "Port: x"], "127.0.0.2 http a.test 80"),
    ] {
        assert_eq!(origin(&site, "127.0.0.2", forwarded), expected);
        assert_eq!(origin(&site, "127.0.0.1", forwarded), "127.0.0.1 http a.test 80");
    }
}

#[test]
fn open_mode_excludes_forwarded_requests_and_warns() {
    let site = Site::start(1, "");
    site.upload("alice/cgi", &[]);
    assert_eq!(site.curl("/alice/cgi", &[]).status, 200);
    for header in ["X-Forwarded-For: 127.0.0.1", "Forwarded: for=192.0.2.1", "Via: 1.1 proxy"] {
        assert_eq!(site.curl("/alice/cgi", &["-H", header]).status, 401, "{header}");
    }
    let warns = |flag: &str| {
        let module = super::guest("cgi");
        let output = site.cluster.faasm(&["upload", module.to_str().unwrap(), "--http", flag]);
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).contains("faasm user add")
    };
    assert!(warns("--public=false") && !warns("--public"));
    site.cluster.add_user("alice", &[]);
    assert!(!warns("--public=false"));
}

fn get_over_http10(site: &Site, path: &str) -> TcpStream {
    let mut stream = TcpStream::connect(site.url.trim_start_matches("http://")).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    write!(stream, "GET {path} HTTP/1.0\r\n\r\n").unwrap();
    stream
}

#[test]
fn a_partial_http10_response_ends_with_a_reset() {
    let site = Site::start(1, "");
    site.upload("alice/cgi", &["--public"]);
    let end = |mut stream: TcpStream| stream.read_to_end(&mut Vec::new()).map_err(|it| it.kind());
    assert_eq!(
        end(get_over_http10(&site, "/alice/cgi/late-trap")),
        Err(ErrorKind::ConnectionReset)
    );
    let mut events = get_over_http10(&site, "/alice/cgi/sleep");
    assert!(read_until(&mut events, "data: one").contains("x-accel-buffering: no"));
    site.cluster.kill(1);
    assert_eq!(end(events), Err(ErrorKind::ConnectionReset));
}

#[test]
fn a_whole_http10_response_reaches_a_slow_reader_without_a_reset() {
    const LEN: usize = 4 << 20;
    let site = Site::start(1, "");
    site.upload("alice/cgi", &["--public"]);
    let mut client = get_over_http10(&site, &format!("/alice/cgi/zeros?{LEN}"));
    read_until(&mut client, "\r\n\r\n");
    let (mut buffer, mut received) = (vec![0; 64 << 10], 0);
    while let count @ 1.. = client.read(&mut buffer).unwrap() {
        received += count;
        std::thread::sleep(Duration::from_millis(10));
    }
    assert_eq!(received, LEN);
}

#[test]
fn http10_is_served_over_tls() {
    let site = Site::start(1, "[gateway]\ntls = true");
    site.upload("alice/cgi", &["--public"]);
    let whole = site.curl("/alice/cgi/zeros?1000000", &["--http1.0"]);
    assert_eq!((whole.exit, whole.body.len()), (0, 1_000_000));
    assert_ne!(site.curl("/alice/cgi/late-trap", &["--http1.0"]).exit, 0);
}

#[test]
fn a_drained_node_places_calls_elsewhere() {
    let site = Site::start(2, "");
    site.upload("admin/cgi", &["--public", "--domain", "shop.test"]);
    site.cluster.run_ok(&["nodes", "drain", "n1"]);
    let body = pattern(600_000);
    let echoed = site.post("/admin/cgi/echo", &[], &body);
    assert!(echoed.body == body, "{}", echoed.head);
    let record = site.cluster.record(1, echoed.header("faasm-call-id").unwrap(), "20s");
    assert_eq!(record.node.as_deref(), Some("n2"));

    let mut relayed = site.send_head("GET /admin/cgi/sleep", "");
    read_until(&mut relayed, "data: one");
    site.cluster.run_ok(&["nodes", "drain", "n1", "--timeout", "20s"]);

    let probes = || ["/healthz", "/readyz"].map(|path| site.curl(path, &[]).status);
    assert_eq!(probes(), [200, 503]);
    site.cluster.run_ok(&["nodes", "undrain", "n1"]);
    assert_eq!(probes(), [200, 200]);
    let by_domain = site.curl("/healthz", &["-H", "Host: shop.test"]);
    assert_eq!(by_domain.variable("PATH_INFO").as_deref(), Some("/healthz"));
}
