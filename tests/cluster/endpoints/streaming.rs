//! Streaming, backpressure and cancellation, on the client's node and on another one.

use std::io::{Read, Write};

use faasm::api::calls::CALL_HEADER;

use super::{Site, header, pattern, read_until};

/// Two endpoints with their nodes. Requests go to n1.
const ENDPOINTS: [(&str, &str); 2] = [("alice/local", "n1"), ("alice/remote", "n2")];

fn site_with_endpoints() -> Site {
    let site = Site::start(2, "");
    for (function, node) in ENDPOINTS {
        site.upload(function, &["--public", "--pin", node]);
    }
    site
}

#[test]
fn bodies_stream_on_the_same_node_and_between_nodes() {
    let site = site_with_endpoints();
    for (function, node) in ENDPOINTS {
        let hello = site.curl(&format!("/{function}/hello"), &[]);
        let record = site.cluster.record(2, hello.header(CALL_HEADER).unwrap(), "20s");
        assert_eq!(record.node.as_deref(), Some(node));
        assert_eq!(record.http.and_then(|http| http.status), Some(200));
        let body = pattern(600_000);
        assert!(site.post(&format!("/{function}/echo"), &[], &body).body == body);
    }
}

pub fn assert_cancelled(site: &Site, head: &str) {
    let record = site.cluster.record(1, header(head, CALL_HEADER).unwrap(), "20s");
    assert_eq!(record.error.map(|error| error.code).as_deref(), Some("FAASM_ECANCELLED"));
}

#[test]
fn events_arrive_early_and_a_disconnect_cancels() {
    let site = site_with_endpoints();
    for (function, _) in ENDPOINTS {
        for action in ["sleep", "spin"] {
            let mut client = site.send_head(&format!("GET /{function}/{action}"), "");
            let head = read_until(&mut client, "data: one\n\n");
            drop(client);
            assert_cancelled(&site, &head);
        }
    }
}

#[test]
fn work_continues_after_the_response() {
    let site = site_with_endpoints();
    for (function, _) in ENDPOINTS {
        let response = site.curl(&format!("/{function}/afterwards"), &[]);
        let call = response.header(CALL_HEADER).unwrap();
        assert_eq!(site.cluster.record(1, call, "20s").result, Some(0));
        assert_eq!(site.cluster.run_ok(&["logs", call]), "finished\n");
    }
}

#[test]
fn an_unread_body_does_not_lose_the_response() {
    let site = site_with_endpoints();
    for (function, _) in ENDPOINTS {
        let len = 16 << 20;
        let line = format!("POST /{function}/hello");
        let mut client = site.send_head(&line, &format!("content-length: {len}\r\n"));
        client.write_all(&vec![0; len]).unwrap();
        read_until(&mut client, "hello\n");
    }
}

#[test]
fn a_large_download_from_another_node_takes_bounded_memory() {
    const LEN: u64 = 64 << 20;
    let site = Site::start(2, "");
    site.upload("alice/cgi", &["--public", "--pin", "n2"]);
    assert_eq!(site.curl("/alice/cgi/hello", &[]).status, 200);
    let before = [1, 2].map(|node| site.cluster.resident(node));
    let mut client =
        site.send_head(&format!("GET /alice/cgi/zeros?{LEN}"), "connection: close\r\n");
    read_until(&mut client, "\r\n\r\n");
    // Without backpressure, the nodes would buffer the body during this pause.
    std::thread::sleep(std::time::Duration::from_secs(5));
    for (node, before) in [1, 2].into_iter().zip(before) {
        let growth = site.cluster.resident(node).saturating_sub(before);
        assert!(growth < 24 << 10, "n{node} grew by {growth} KiB");
    }
    assert!(std::io::copy(&mut client, &mut std::io::sink()).unwrap() > LEN);
}

#[test]
fn a_call_that_has_streamed_is_not_retried_when_its_node_is_lost() {
    let site = Site::start(4, "");
    site.upload("alice/cgi", &["--public", "--pin", "n2,n3", "--retries", "2"]);
    let mut client = site.send_head("POST /alice/cgi/echo", "transfer-encoding: chunked\r\n");
    client.write_all(b"4\r\nping\r\n").unwrap();
    let head = read_until(&mut client, "ping");
    let call = header(&head, CALL_HEADER).unwrap();
    let node = site.cluster.running(1, call);
    site.cluster.kill(node.trim_start_matches('n').parse().unwrap());
    let mut rest = Vec::new();
    // The connection may be reset.
    let _ = client.read_to_end(&mut rest);
    assert!(!rest.ends_with(b"0\r\n\r\n"), "the response looks complete");
    let record = site.cluster.record(1, call, "20s");
    let code = record.error.map(|error| error.code);
    assert_eq!((code.as_deref(), record.attempt), (Some("FAASM_EHOSTLOST"), 0));
}
