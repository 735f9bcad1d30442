//! nginx with `cluster/nginx.conf` in front of three nodes.

use std::io::{BufRead, BufReader};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use faasm::api::calls::CallsView;
use faasm_harness::{cache_directory, skip};
use faasm_testkit::client::agent;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use rustix::process::Signal;

use super::{Site, pattern};

const SHIPPED: &str = include_str!("../../../cluster/nginx.conf");
/// Runs nginx as one process that writes only to its own directory.
const MAIN: &str = "daemon off; master_process off; pid nginx.pid; error_log stderr; events {}
    http {
        access_log off; client_body_temp_path temp; proxy_temp_path temp;
        fastcgi_temp_path temp; uwsgi_temp_path temp; scgi_temp_path temp;
        include faasm.conf;
    }";

/// A cluster whose requests go through nginx.
struct ProxiedSite {
    site: Site,
    nginx: Child,
    nodes: [String; 3],
    dir: tempfile::TempDir,
}

impl Drop for ProxiedSite {
    fn drop(&mut self) {
        self.nginx.kill().and_then(|()| self.nginx.wait()).expect("nginx should exit");
    }
}

impl ProxiedSite {
    fn start(program: &Path) -> Self {
        let (mut site, dir) = (Site::start(3, ""), tempfile::tempdir().unwrap());
        let nodes = [1, 2, 3].map(|node| site.url_of(node));
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let mut config = SHIPPED.replace("/etc/ssl/faasm/", "");
        let mut set = |from: &str, to: &str| {
            assert!(config.contains(from), "the configuration lacks `{from}`");
            config = config.replace(from, to);
        };
        set("listen 443", &format!("listen {address}"));
        for (url, port) in nodes.iter().zip(8001..) {
            set(&format!("127.0.0.1:{port}"), url.trim_start_matches("http://"));
        }
        let certified = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        for (name, text) in [
            ("nginx.conf", MAIN.to_owned()),
            ("faasm.conf", config),
            ("fullchain.pem", certified.cert.pem()),
            ("privkey.pem", certified.signing_key.serialize_pem()),
        ] {
            std::fs::write(dir.path().join(name), text).unwrap();
        }
        let nginx = Command::new(program).args(["-c", "nginx.conf", "-p"]).arg(dir.path()).spawn();
        site.url = format!("https://{address}");
        let proxied = Self { site, nginx: nginx.unwrap(), nodes, dir };
        wait_for("nginx to listen", WAIT_TIMEOUT, || TcpStream::connect(address).ok());
        proxied
    }

    fn post(&self, path: &str, options: &[&str], body: &[u8]) -> super::Received {
        let ca = self.dir.path().join("fullchain.pem");
        self.site.post(path, &[&["--cacert", ca.to_str().unwrap()], options].concat(), body)
    }

    /// Runs `work` after the first event of an endless stream from `url` has arrived.
    fn while_streaming<T>(&self, url: &str, work: impl FnOnce() -> T) -> T {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--no-buffer", "--noproxy", "*", "--max-time", "60", "--cacert"]);
        curl.arg(self.dir.path().join("fullchain.pem")).arg(format!("{url}/alice/cgi/sleep"));
        let mut curl = curl.stdout(Stdio::piped()).spawn().unwrap();
        let first = BufReader::new(curl.stdout.as_mut().unwrap()).lines().next();
        assert_eq!(first.expect("the event should not be buffered").unwrap(), "data: one");
        let result = work();
        curl.kill().unwrap();
        curl.wait().unwrap();
        result
    }

    /// Sends as many requests as it takes to reach every node, with bodies that nginx spools.
    #[track_caller]
    fn assert_delivers(&self) {
        let body = pattern(100_000);
        for _ in &self.nodes {
            let received = self.post("/alice/cgi/echo", &[], &body);
            assert!(received.status == 200 && received.body == body, "{}", received.head);
        }
        for _ in &self.nodes {
            let seen = self.post("/alice/cgi/a%2Fb?c", &[], b"");
            assert_eq!(seen.variable("REQUEST_METHOD").as_deref(), Some("POST"), "{}", seen.head);
            assert_eq!(seen.variable("REQUEST_URI").as_deref(), Some("/alice/cgi/a%2Fb?c"));
        }
    }

    fn wait_until_unhealthy(&self, node: usize) {
        wait_for("the health check to fail", WAIT_TIMEOUT, || {
            let response = agent().get(format!("{}/healthz", self.nodes[node - 1])).call();
            (response.expect("the node should still listen").status() == 503).then_some(())
        });
    }
}

/// Starts nginx and its nodes with the public endpoint `alice/cgi`, or reports a skip.
fn proxied_endpoint() -> Option<ProxiedSite> {
    let candidates = [cache_directory().join("nginx/nginx"), PathBuf::from("nginx")];
    let Some(program) = candidates.iter().find(|it| Command::new(it).arg("-v").output().is_ok())
    else {
        skip("nginx is not installed; run ./scripts/setup --tests");
        return None;
    };
    let proxied = ProxiedSite::start(program);
    proxied.site.upload("alice/cgi", &["--public"]);
    Some(proxied)
}

#[test]
fn clients_cannot_claim_another_origin() {
    let Some(proxied) = proxied_endpoint() else { return };
    proxied.site.upload("alice/private", &[]);
    for header in ["Host: localhost", "Host: 127.0.0.1", "Connection: x-forwarded-for"] {
        assert_eq!(proxied.post("/alice/private", &["--http1.1", "-H", header], b"").status, 401);
    }
    let forged = [
        "-HX-Forwarded-For: 192.0.2.1",
        "-HX-Forwarded-Proto: http",
        "-HX-Forwarded-Host: a.test",
        "-HX-Forwarded-Port: 1",
    ];
    let seen =
        proxied.post("/alice/cgi", &[&["--interface", "127.0.0.9"], &forged[..]].concat(), b"");
    let [client, scheme, host] =
        ["REMOTE_ADDR", "REQUEST_SCHEME", "HTTP_HOST"].map(|name| seen.variable(name).unwrap());
    assert_eq!(client, "127.0.0.9");
    assert_eq!(format!("{scheme}://{host}"), proxied.site.url);
}

#[test]
fn responses_pass_unchanged() {
    let Some(proxied) = proxied_endpoint() else { return };
    proxied.while_streaming(&proxied.site.url, || ());
    assert_ne!(proxied.post("/alice/cgi/late-trap", &["--http1.1"], b"").exit, 0);
    let response = format!("Status: 503\nX-Large: {}\n\nbusy", "x".repeat(30_000));
    let busy = proxied.post("/alice/cgi/raw", &[], response.as_bytes());
    assert_eq!((busy.status, busy.text().as_str()), (503, "busy"));
    assert_eq!(proxied.post("/alice/cgi/raw", &[], b"Status: 421\n\n").status, 421);
    let listed: CallsView = proxied.site.cluster.request(1, "GET /v1/calls?phase=all", b"").json();
    let requests = listed.calls.into_iter().filter_map(|call| call.http);
    assert_eq!(requests.filter(|http| http.path.ends_with("/raw")).count(), 2, "one was repeated");
}

/// The open streams keep a node in its grace period.
#[test]
fn maintenance_loses_no_request() {
    let Some(proxied) = proxied_endpoint() else { return };
    let cluster = &proxied.site.cluster;
    // The cluster must be in sync before a node leaves.
    cluster.run_ok(&["upgrade", "wait"]);
    cluster.run_ok(&["nodes", "drain", "n3"]);
    proxied.assert_delivers();
    let removal = proxied.while_streaming(&proxied.nodes[2], || {
        let removal = cluster.command(&["nodes", "remove", "n3"]).spawn();
        proxied.wait_until_unhealthy(3);
        proxied.assert_delivers();
        removal
    });
    assert!(removal.unwrap().wait().unwrap().success());
    proxied.assert_delivers();
    proxied.while_streaming(&proxied.nodes[1], || {
        cluster.signal(2, Signal::TERM);
        proxied.wait_until_unhealthy(2);
        proxied.assert_delivers();
        proxied.while_streaming(&proxied.nodes[0], || {
            cluster.signal(1, Signal::TERM);
            proxied.wait_until_unhealthy(1);
            assert_eq!(proxied.post("/alice/cgi/hello", &[], b"").status, 503);
        });
    });
}
