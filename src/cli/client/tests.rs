use std::io::{Read, Write};
use std::net::TcpListener;
use std::thread::JoinHandle;
use std::time::Duration;

use faasm_jobs::{HostSpec, RankMapping};
use faasm_types::id::{FunctionKey, Name, NodeId};
use faasm_wire::actors::ActorMode;
use faasm_wire::function::PlacementPolicy;
use faasm_wire::users::UserRole;

use super::request::{ClientRequest, request};
use super::transport::header;
use super::*;

/// Starts a mock node that answers health checks and one other request, which its thread returns.
fn mock_node(reply: String) -> (String, JoinHandle<String>) {
    mock_member(reply, false)
}

fn mock_member(reply: String, draining: bool) -> (String, JoinHandle<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let base = format!("http://{}", listener.local_addr().unwrap());
    let serving = std::thread::spawn(move || {
        loop {
            let (mut stream, _) = listener.accept().unwrap();
            let mut request = Vec::new();
            let mut chunk = [0; 1024];
            while !request.windows(4).any(|w| w == b"\r\n\r\n") {
                let read = stream.read(&mut chunk).unwrap();
                request.extend_from_slice(&chunk[..read]);
            }
            if !request.starts_with(b"GET /healthz ") {
                stream.write_all(reply.as_bytes()).unwrap();
                return String::from_utf8(request).unwrap();
            }
            let body =
                format!(r#"{{"node":"n1","incarnation":"1","ready":true,"draining":{draining}}}"#);
            let healthy = response(200, &body).replace("faasm-result: 7", "connection: close");
            stream.write_all(healthy.as_bytes()).unwrap();
        }
    });
    (base, serving)
}

/// Returns an address on which nothing listens.
fn closed_address() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    format!("http://{}", listener.local_addr().unwrap())
}

fn client(bases: Vec<String>) -> ClusterClient {
    ClusterClient::new(bases, "start it".to_owned(), ClientCredentials::default()).unwrap()
}

/// Formats an HTTP response.
fn response(status: u16, body: &str) -> String {
    let length = body.len();
    format!("HTTP/1.1 {status} X\r\nfaasm-result: 7\r\ncontent-length: {length}\r\n\r\n{body}")
}

const FULL: &str = r#"{"error":{"code":"FAASM_EFULL","detail":"full"}}"#;
const MISSING: &str = r#"{"error":{"code":"FAASM_ENOENT","detail":"none"}}"#;

fn post() -> ClientRequest<'static> {
    request("POST", "/x").body(b"hi")
}

#[test]
fn requests_fail_over_when_a_node_is_down_or_overloaded() {
    let (full, first) = mock_node(response(503, FULL));
    let (good, second) = mock_member(response(200, "yes"), true);
    let reply = client(vec![closed_address(), full, good]).execute(post()).unwrap();
    assert_eq!((reply.body().as_slice(), header(&reply, "faasm-result")), (&b"yes"[..], "7"));
    assert!(first.join().unwrap().starts_with("POST /x "));
    assert!(second.join().unwrap().starts_with("POST /x "));
}

#[test]
fn a_stopped_node_is_tried_last() {
    // The kernel accepts connections even for a stopped process.
    let stopped = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = format!("http://{}", stopped.local_addr().unwrap());
    let (good, serving) = mock_node(response(200, "yes"));
    let started = std::time::Instant::now();
    client(vec![silent, good]).execute(request("GET", "/x")).unwrap();
    assert!(
        started.elapsed() < RESPONSE_TIMEOUT,
        "the client should not wait for the stopped node"
    );
    serving.join().unwrap();
}

#[test]
fn a_draining_node_is_used_only_if_no_other_responds() {
    let (draining, _) = mock_member(response(200, "draining"), true);
    let (good, _) = mock_node(response(200, "ready"));
    let body = |bases| client(bases).execute(post()).unwrap().into_body();
    assert_eq!(body(vec![draining.clone(), good]), b"ready");
    assert_eq!(body(vec![closed_address(), draining, closed_address()]), b"draining");
}

/// Whether a request reaches a second node after the first has sent `reply`.
fn is_repeated<T>(reply: &str, send: impl Fn(&ClusterClient) -> CliResult<T>) -> bool {
    let (first, _) = mock_node(reply.to_owned());
    let (second, _) = mock_member(response(404, MISSING), true);
    let error = send(&client(vec![first, second])).err().expect("both nodes should fail");
    error.code() == Some("FAASM_ENOENT")
}

#[test]
fn a_change_is_repeated_only_if_it_had_no_effect_or_is_idempotent() {
    let lost = String::new();
    let from_proxy = response(503, "no upstream");
    let unavailable = response(503, &FULL.replace("EFULL", "EUNAVAILABLE"));
    let not_applied = r#"{"error":{"code":"FAASM_EUNAVAILABLE","detail":"","applied":false}}"#;
    let not_applied = response(503, not_applied);
    let key = faasm_wire::state::shards::StateKey { user: "a".into(), key: "k".into() };
    for reply in [&lost, &from_proxy, &unavailable, &not_applied] {
        for method in ["PUT", "DELETE", "POST"] {
            let change = is_repeated(reply, |client| client.execute(request(method, "/x")));
            assert_eq!(change, *reply == not_applied, "{method} after {reply}");
        }
        let value = is_repeated(reply, |client| client.delete_value(&key, Default::default()));
        assert_eq!(value, *reply == not_applied || *reply == unavailable, "{reply}");
        assert!(is_repeated(reply, |client| client.cancel_call("1")), "{reply}");
    }
}

#[test]
fn a_durable_call_is_repeated_with_the_same_idempotency_key() {
    let (broken, first) = mock_node(String::new());
    let (good, second) = mock_member(response(202, r#"{"call":"1"}"#), true);
    let function = FunctionKey::new("a", "b").unwrap();
    client(vec![broken, good]).submit(&function, &InvokeOptions::default(), b"").unwrap();
    let key = |node: JoinHandle<String>| {
        let request = node.join().unwrap();
        request.lines().find(|line| line.starts_with("idempotency-key")).unwrap().to_owned()
    };
    assert_eq!(key(first), key(second));
}

#[test]
fn a_failed_submission_says_whether_its_call_may_have_been_stored() {
    let function = FunctionKey::new("a", "b").unwrap();
    let unavailable = response(503, &FULL.replace("EFULL", "EUNAVAILABLE"));
    for (first, may_be_stored) in
        [(String::new(), true), (unavailable, true), (response(503, FULL), false)]
    {
        let (first, _) = mock_node(first);
        let (second, _) = mock_member(response(503, FULL), true);
        let client = client(vec![first, second, closed_address()]);
        let error = client.submit(&function, &InvokeOptions::default(), b"").unwrap_err();
        for text in [error.message, error.response.unwrap().detail] {
            assert_eq!(text.contains("may have been stored"), may_be_stored, "{text}");
        }
    }
}

#[test]
fn a_failed_actor_does_not_hide_that_a_repeated_message_may_have_applied() {
    let typed = r#""detail":"x","cause":{"name":"a-later-one","applied":"not-this-attempt"}"#;
    let of_release_0_4 = [
        r#""detail":"failed to store the actor: full""#,
        r#""detail":"failed to start the actor: damaged""#,
    ];
    for fields in of_release_0_4.into_iter().chain([typed]) {
        let body = format!(r#"{{"error":{{"code":"FAASM_EIO",{fields}}}}}"#);
        let (broken, _) = mock_node(String::new());
        let (second, _) = mock_member(response(500, &body), true);
        let message = post().repetition(super::request::Repetition::KeyedMessage);
        let error = client(vec![broken, second]).execute(message).unwrap_err();
        assert!(error.message.ends_with("may have applied"), "{error}");
    }
}

#[test]
fn a_message_is_repeated_only_if_its_actor_is_durable() {
    for (mode, is_repeated) in [(ActorMode::Durable, true), (ActorMode::Volatile, false)] {
        let (broken, _) = mock_node(String::new());
        let (good, _) = mock_member(response(200, "yes"), true);
        let function = FunctionKey::new("a", "b").unwrap();
        let options =
            InvokeOptions { actor: Some("eu"), actor_mode: Some(mode), ..Default::default() };
        let reply = client(vec![broken, good]).invoke(&function, &options, b"", RESPONSE_TIMEOUT);
        assert_eq!(reply.is_ok(), is_repeated, "{mode}");
    }
}

#[test]
fn a_list_of_addresses_is_normalized() {
    let bases = |list| ClusterClient::from_url(list, Default::default()).map(|client| client.bases);
    assert_eq!(
        bases("https://A:1/, https://b:1,https://a:1,\n").unwrap(),
        ["https://a:1", "https://b:1"]
    );
    assert!(bases("https://a:1,b").is_err() && bases(",").is_err());
}

#[test]
fn a_rejection_is_final() {
    let (missing, serving) = mock_node(response(404, MISSING));
    let error = client(vec![missing, closed_address()]).execute(request("GET", "/x")).unwrap_err();
    assert_eq!((error.exit, error.message.as_str()), (ExitCodes::Rejected, "FAASM_ENOENT: none"));
    serving.join().unwrap();
}

#[test]
fn a_call_that_may_have_started_is_not_retried() {
    let (broken, serving) = mock_node(String::new());
    let error = client(vec![broken, closed_address()]).execute(post()).unwrap_err();
    assert_eq!(error.exit, ExitCodes::Unreachable);
    assert!(!error.message.contains("start it"), "{error}");
    serving.join().unwrap();
    let (broken, first) = mock_node(String::new());
    let (good, second) = mock_node(response(200, "yes"));
    assert!(client(vec![broken, good]).execute(request("GET", "/x")).is_ok());
    first.join().unwrap();
    second.join().unwrap();
}

#[test]
fn an_unreachable_cluster_error_includes_a_hint() {
    let error = client(vec![closed_address()]).execute(post()).unwrap_err();
    assert_eq!(error.exit, ExitCodes::Unreachable);
    assert!(error.message.ends_with("; start it"), "{error}");
    let dir = tempfile::tempdir().unwrap();
    let error =
        ClusterClient::from_data_dir(dir.path(), ClientCredentials::default()).err().unwrap();
    assert!(error.message.contains("faasm cluster up --data-dir"), "{error}");
}

#[test]
fn a_failed_message_keeps_its_code_and_gets_no_hint_to_start_nodes() {
    let body = r#"{"error":{"code":"FAASM_ENOMEM","detail":"no address space","call":"1"}}"#;
    let (node, _) = mock_node(response(503, body));
    let message = post().repetition(super::request::Repetition::KeyedMessage);
    let error = client(vec![node]).execute(message).unwrap_err();
    assert_eq!((error.exit, error.code()), (ExitCodes::CallFailed, Some("FAASM_ENOMEM")));
    assert!(!error.message.contains("start it"), "{error}");
}

#[test]
fn urls_are_checked() {
    assert_eq!(check_url("http://127.0.0.1:1/"), Ok("http://127.0.0.1:1".to_owned()));
    assert_eq!(check_url("https://n1.example"), Ok("https://n1.example".to_owned()));
    for bad in ["", "127.0.0.1:1", "ftp://x", "https://", "http://", "http:///x", "http://a b"] {
        assert_eq!(check_url(bad).unwrap_err().exit, ExitCodes::Usage, "{bad}");
    }
}

#[test]
fn another_cluster_at_the_same_address_gets_no_request() {
    let (ours, theirs) = (ClusterId::random(), ClusterId::random());
    let pem = faasm_net::CertificateAuthority::create(theirs).unwrap().cert_pem().to_owned();
    let token = || ClientCredentials { token: Some("faasm_secret".into()), ca: None };
    for shown in [pem.as_str(), "hello"] {
        let (other, serving) = mock_node(response(200, shown));
        let client = ClusterClient::new(vec![other], "start it".to_owned(), token()).unwrap();
        let error = client.restrict_to(Some(ours)).execute(post()).unwrap_err();
        assert!(error.exit == ExitCodes::Unreachable && error.message.contains("not to cluster"));
        let received = serving.join().unwrap();
        assert!(received.starts_with("GET /v1/certs/ca ") && !received.contains("faasm_secret"));
    }
    let (own, serving) = mock_node(response(200, &pem));
    let client = ClusterClient::new(vec![own.clone()], "start it".to_owned(), token()).unwrap();
    let client = client.restrict_to(Some(theirs));
    client.verify_cluster(&own, RESPONSE_TIMEOUT).unwrap();
    serving.join().unwrap();
    client.verify_cluster(&own, RESPONSE_TIMEOUT).expect("the result should be cached");
}

#[test]
fn the_ca_certificate_identifies_the_cluster_of_a_token() {
    let dir = tempfile::tempdir().unwrap();
    let (path, cluster) = (dir.path().join("ca.pem"), ClusterId::random());
    let authority = faasm_net::CertificateAuthority::create(cluster).unwrap();
    std::fs::write(&path, authority.cert_pem()).unwrap();
    let with = |token: Option<String>| {
        let credentials = ClientCredentials { token, ca: Some(path.clone()) };
        ClusterClient::from_url("http://127.0.0.1:1", credentials).unwrap().cluster
    };
    assert_eq!(with(Some("faasm_x".to_owned())), Some(cluster));
    assert_eq!(with(None), None, "without a token, no check is needed");
}

#[test]
fn the_options_of_a_call_become_the_query() {
    let function = FunctionKey::new("a", "b").unwrap();
    assert_eq!(InvokeOptions::default().request(&function).path, "/v1/functions/a/b/invoke");
    let args = ["--top".to_owned(), "a b&c".to_owned()];
    let options = InvokeOptions {
        detached: true,
        timeout: Some(Duration::from_secs(5)),
        policy: Some(PlacementPolicy::Spread),
        node: Some(NodeId(2)),
        environment: vec![("A".into(), "1=2".into())],
        args: &args,
        ..InvokeOptions::default()
    };
    let expected = "/v1/functions/a/b/invoke\
                    ?async&timeout=5000ms&policy=spread&node=n2&env=A%3D1%3D2&arg=--top&arg=a%20b%26c";
    assert_eq!(options.request(&function).path, expected);
}

#[test]
fn the_options_of_a_job_become_the_query() {
    let hosts = [(1, None), (2, Some(4))].map(|(id, slots)| HostSpec { node: NodeId(id), slots });
    let args = ["-x".to_owned(), "a b".to_owned()];
    let options = MpiOptions {
        queue: faasm_jobs::QueueOptions::default(),
        ranks: 8,
        map_by: Some(RankMapping::Node),
        hosts: &hosts,
        tag_output: true,
        has_more_stdin: false,
        retries: None,
        timeout: Duration::from_secs(5),
        args: &args,
        trace: None,
    };
    let expected = "/v1/functions/a/b/invoke?mpi=8&map_by=node&hosts=n1,n2:4\
                    &tag_output&timeout=5000ms&arg=-x&arg=a%20b";
    assert_eq!(options.request(&FunctionKey::new("a", "b").unwrap()).path, expected);
}

#[test]
fn the_limits_of_a_user_become_the_query() {
    let network = ["*:443".to_owned(), "a.org:80".to_owned()];
    let options = UserOptions {
        role: Some(UserRole::Admin),
        functions: None,
        bytes: Some(1024),
        running: Some(0),
        requests: None,
        network: &network,
        domains: &[],
    };
    let expected = "/v1/users/alice?role=admin&bytes=1024&running=0&net=%2A%3A443%2Ca.org%3A80";
    assert_eq!(options.request("PUT", &Name::new("alice").unwrap()).path, expected);
}

#[test]
fn the_path_of_a_job_file_keeps_its_slashes() {
    let path = Path::new("/home/u/a b/x?.txt");
    assert_eq!(jobs::file_url("77", path), "/v1/calls/77/files/home/u/a%20b/x%3F.txt");
}
