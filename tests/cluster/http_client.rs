//! Outgoing HTTP requests of functions, to servers that the tests start on loopback.

mod server;
mod streaming;
mod tls;

use std::io::Write;
use std::sync::LazyLock;

use faasm_testkit::guests::guest;
use faasm_testkit::processes::Processes;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use server::{Exchange, TestServer};

/// The function that most tests call. It may connect to 127.0.0.1.
const CLIENT: &str = "alice/client";

/// The node has one worker, so a call that held it while waiting would stop all others. Its proxy
/// variables name a server that tests can see being used.
static NODE: LazyLock<Processes> = LazyLock::new(|| {
    let proxy = TestServer::plain(|it| it.respond("200 OK", "the proxy was used")).url("");
    let environment = ["http_proxy", "HTTPS_PROXY"].map(|name| (name, proxy.clone().into()));
    let node = Processes::with_environment(1, "[function]\nworkers = 1\n", environment.into());
    upload_to(&node, CLIENT, &["--net", "127.0.0.1:*"]);
    node
});

fn upload_to(node: &Processes, function: &str, options: &[&str]) {
    let module = guest("http_client/client");
    node.run_ok(
        &[&["upload", function, module.to_str().unwrap(), "--output", "stdout"], options].concat(),
    );
}

fn query_of(args: &[&str]) -> String {
    let encode = |arg: &&str| format!("arg={}", utf8_percent_encode(arg, NON_ALPHANUMERIC));
    args.iter().map(encode).collect::<Vec<_>>().join("&")
}

/// Returns what `tests/guests/http_client/client.c` prints.
fn run(function: &str, args: &[&str]) -> String {
    let line = format!("POST /v1/functions/{function}/invoke?{}", query_of(args));
    let response = NODE.request(1, &line, b"");
    assert_eq!(response.status, 200, "{}", response.text());
    response.text()
}

fn fetch(args: &[&str]) -> String {
    run(CLIENT, args)
}

#[track_caller]
fn assert_fails(output: &str, code: i32, message: &str) {
    assert!(output.starts_with(&format!("{code} ")) && output.contains(message), "{output}");
}

/// `/STATUS/LOCATION` redirects, `/loop` redirects to itself, and other paths reflect the request.
fn redirect(exchange: &mut Exchange) -> std::io::Result<()> {
    let status = match exchange.path()[1..].split_once('/') {
        Some((status, location)) => format!("{status} Moved\r\nLocation: {location}"),
        None if exchange.path() == "/loop" => "302 Found\r\nLocation: loop".to_owned(),
        None => return exchange.reflect(),
    };
    exchange.read_body()?;
    exchange.respond(&status, "moved")
}

#[test]
fn a_request_has_the_guests_method_target_headers_and_body() {
    let server = TestServer::plain(Exchange::reflect);
    let url = server.url("/a b/%2F?q=ä#fragment");
    let output = fetch(&["-X", "PUT", "-H", "X-A: 1", "-H", "x-a:2", "-d", "body", &url]);
    let start = format!("200\nPUT /a%20b/%2F?q=%C3%A4 HTTP/1.1\r\nHost: {}\r\n", server.address);
    assert!(output.starts_with(&start) && output.ends_with("\r\n\r\nbody"), "{output}");
    for part in ["X-A: 1\r\nX-A: 2\r\n", "Content-Length: 4\r\n", "User-Agent: faasm/"] {
        assert!(output.contains(part), "{part} in {output}");
    }
}

#[test]
fn an_empty_body_has_a_length_only_if_the_method_expects_a_body() {
    let url = TestServer::plain(Exchange::reflect).url("/");
    for (method, has_length) in [("POST", true), ("PUT", true), ("GET", false), ("DELETE", false)] {
        let output = fetch(&["-X", method, &url]);
        assert_eq!(output.contains("Content-Length: 0\r\n"), has_length, "{output}");
        assert!(output.starts_with("200\n") && !output.contains("chunked"), "{output}");
    }
}

#[test]
fn a_guest_cannot_split_a_request_or_change_its_framing() {
    let server = TestServer::plain(Exchange::reflect);
    let url = server.url("/");
    for (option, value) in [
        ("-H", "X-A: 1\r\nX-B: 2"),
        ("-H", "X-A: 1\n"),
        ("-H", "X\r\nA: 1"),
        ("-H", "no colon"),
        ("-X", "GET / HTTP/1.1\r\n"),
        ("-X", "CONNECT"),
    ] {
        assert_fails(&fetch(&[option, value, &url]), -1, "invalid request");
    }
    for url in [&server.url("/\r\nX-B: 2"), "127.0.0.1/path", "file:///etc/passwd", ""] {
        assert_fails(&fetch(&[url]), -1, "URL");
    }
    assert_eq!(server.connections(), 0);
    let framing = ["-H", "Content-Length: 1", "-H", "Transfer-Encoding: chunked"];
    let output = fetch(&[&framing[..], &["-X", "POST", "-d", "body", &url]].concat());
    assert!(output.contains("Content-Length: 4\r\n") && !output.contains("chunked"), "{output}");
}

#[test]
fn responses_are_parsed_in_all_their_forms() {
    let server = TestServer::plain(|it| match it.path() {
        "/interim" => {
            it.send("HTTP/1.1 103 Early Hints\r\n\r\n")?;
            it.respond("404 Not Found\r\nSet-Cookie: a=1\r\nSet-Cookie: b=2", "missing")
        }
        "/head" => it.send("HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\n"),
        _ => it.send_last("HTTP/1.0 200 OK\r\n\r\nuntil the end"),
    });
    let url = server.url("/interim");
    let expected = format!("404\n{url}\nset-cookie=a=1\nset-cookie=b=2\ncontent-length=7\nmissing");
    assert_eq!(fetch(&["-i", &url]), expected);
    assert_eq!(fetch(&["-X", "HEAD", &server.url("/head")]), "200\n");
    assert_eq!(fetch(&[&server.url("/old")]), "200\nuntil the end");
    assert_eq!(server.connections(), 1);
}

#[test]
fn each_kind_of_failure_has_its_own_code() {
    const CHUNKED: &str = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n";
    let server = TestServer::plain(|it| match it.path() {
        "/garbage" => it.send_last("SSH-2.0-OpenSSH\r\n"),
        "/large" => it.respond(&format!("200 OK\r\nX-A: {}", "a".repeat(70_000)), ""),
        "/bad-chunk" => it.send_last(format!("{CHUNKED}xyz\r\n")),
        "/short-chunks" => it.send_last(CHUNKED),
        "/short" => it.send_last("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nab"),
        "/nothing" => it.send_last(""),
        _ => it.hang(),
    });
    for path in ["/garbage", "/large", "/bad-chunk"] {
        assert_fails(&fetch(&[&server.url(path)]), -104, "invalid HTTP response");
    }
    for path in ["/short-chunks", "/short", "/nothing"] {
        assert_fails(&fetch(&[&server.url(path)]), -105, "closed before the response");
    }
    assert_fails(&fetch(&["-t", "50", &server.url("/hang")]), -6, "without a response");
    // The socket is bound but does not listen, so no other server can have its port.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let url = format!("http://{}/", socket.local_addr().unwrap());
    assert_fails(&fetch(&[&url]), -102, "failed to connect");
}

#[test]
fn gzip_is_decoded_only_on_request_and_its_truncation_is_an_error() {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(&vec![b'a'; 1 << 20]).unwrap();
    let body = encoder.finish().unwrap().repeat(2);
    let size = body.len();
    let server = TestServer::plain(move |it| {
        let end = if it.path() == "/short" { size - 3 } else { size };
        it.respond("200 OK\r\nContent-Encoding: gzip", &body[..end])
    });
    assert_eq!(fetch(&["-c", &server.url("/")]), format!("0 {size}\n"));
    assert_eq!(fetch(&["-c", "-z", &server.url("/")]), format!("0 {}\n", 2 << 20));
    assert_fails(&fetch(&["-c", "-z", &server.url("/short")]), -104, "");
}

#[test]
fn redirects_change_the_method_as_browsers_do_and_are_limited() {
    let server = TestServer::plain(redirect);
    for (status, method) in [(301, "GET"), (302, "GET"), (303, "GET"), (307, "POST"), (308, "POST")]
    {
        let output = fetch(&["-X", "POST", "-d", "body", &server.url(&format!("/{status}//end"))]);
        assert!(output.starts_with(&format!("200\n{method} /end ")), "{output}");
        assert_eq!(output.ends_with("body"), method == "POST", "{output}");
    }
    assert_eq!(fetch(&["-n", &server.url("/302//end")]), "302\nmoved");
    assert_eq!(fetch(&["-X", "PUT", "-s", "1", &server.url("/307//end")]), "307\nmoved");
    assert_fails(&fetch(&["-r", "3", &server.url("/loop")]), -106, "limit of 3 redirects");
    assert_fails(&fetch(&[&server.url("/302/file:///etc/passwd")]), -106, "invalid Location");
}

#[test]
fn credentials_do_not_follow_a_redirect_to_another_origin() {
    let (first, second) = (TestServer::plain(redirect), TestServer::plain(redirect));
    for (target, has_credentials) in [(&first, true), (&second, false)] {
        let url = format!("http://me:p%40ss@{}/302/{}", first.address, target.url("/end"));
        let output = fetch(&["-H", "Cookie: a", "-H", "X-Api-Key: b", "-H", "Accept: c", &url]);
        for header in ["Authorization: Basic bWU6cEBzcw==", "Cookie: a", "X-Api-Key: b"] {
            assert_eq!(output.contains(header), has_credentials, "{header} in {output}");
        }
        assert!(output.contains("Accept: c\r\n"), "{output}");
    }
}

#[test]
fn network_rules_apply_to_every_hop_and_to_pooled_connections() {
    let allowed = TestServer::plain(redirect);
    let other_port = TestServer::plain(redirect);
    let other_host = TestServer::start("127.0.0.2", None, redirect);
    upload_to(&NODE, "alice/narrow", &["--net", &allowed.address.to_string()]);
    assert!(fetch(&[&other_port.url("/")]).starts_with("200\n"));
    for denied in [&other_port, &other_host] {
        let remedy = format!("faasm config alice/narrow --net {}", denied.address);
        assert_fails(&run("alice/narrow", &[&denied.url("/")]), -12, &remedy);
        let url = allowed.url(&format!("/302/{}", denied.url("/")));
        assert_fails(&run("alice/narrow", &[&url]), -12, &remedy);
    }
    assert_eq!((other_port.connections(), other_host.connections()), (1, 0));
    let by_name = format!("http://localhost:{}/", allowed.address.port());
    assert!(run("alice/narrow", &[&by_name]).starts_with("200\n"));
    assert_fails(&run("alice/narrow", &["https://name.invalid/"]), -12, "--net name.invalid:443");
}

#[test]
fn a_connection_that_closes_as_it_is_reused_is_retried_only_if_that_is_safe() {
    let server =
        TestServer::plain(|it| if it.earlier == 0 { it.reflect() } else { it.send_last("") });
    let url = server.url("/");
    for options in [&["-X", "GET"][..], &["-X", "PUT"], &["-X", "POST", "-H", "Idempotency-Key: 1"]]
    {
        let output = fetch(&[options, &["-d", "body", &url, &url]].concat());
        assert_eq!(output.matches("\r\n\r\nbody").count(), 2, "{output}");
    }
    assert_fails(&fetch(&["-X", "POST", &url]), -105, "may have processed");
}

#[test]
fn the_trace_context_is_propagated_and_requests_are_counted() {
    const TRACE: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-";
    let url = TestServer::plain(Exchange::reflect).url("/");
    let line = format!("POST /v1/functions/{CLIENT}/invoke?{}", query_of(&[&url]));
    let parent = format!("{TRACE}00f067aa0ba902b7-01");
    let output = NODE.admin().request_with(1, &line, b"", &[("traceparent", &parent)]).text();
    assert!(output.contains(&format!("Traceparent: {TRACE}")), "{output}");
    assert!(!output.contains(&parent), "the call's own span should be the parent: {output}");
    assert!(NODE.metric(1, "faasm_fetch_requests_total", "\"ok\"") >= Some(1.0));
}
