//! A cluster of hosts that are network namespaces, made by `scripts/netns`.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use ureq::tls::{RootCerts, TlsConfig, parse_pem};

use crate::client::{Gateways, HttpRequest, Response};
use crate::commands::{REPORT_PANICS, binary, succeeds};

const API_PORT: u16 = 7001;

/// Hosts with one node each. They are removed when this is dropped or the test process exits.
pub struct Hosts {
    /// The number of hosts.
    pub count: usize,
    prefix: String,
    dir: PathBuf,
    reaper: Child,
    keep_files: bool,
    /// `None` for hosts without nodes.
    access: Option<ClientAccess>,
}

/// The CA and token with which clients connect.
struct ClientAccess {
    tls: TlsConfig,
    /// The admin's `Authorization` header.
    token: String,
}

impl ClientAccess {
    /// Reads them from a cluster's directory, as the command line does.
    fn of(dir: &Path) -> Self {
        let read = |name: &str| {
            std::fs::read_to_string(dir.join(name)).expect("the cluster's file should exist")
        };
        let mut provider = faasm::tls::crypto_provider();
        // Each request has a handshake, and a node chooses the slow P-384 whenever it is offered.
        provider.kx_groups.retain(|group| group.name() == rustls::NamedGroup::X25519);
        let pem = read("ca/ca.pem");
        let roots = parse_pem(pem.as_bytes()).map(|item| match item {
            Ok(ureq::tls::PemItem::Certificate(certificate)) => certificate,
            _ => panic!("ca.pem contains something other than a certificate"),
        });
        let tls = TlsConfig::builder()
            .unversioned_rustls_crypto_provider(std::sync::Arc::new(provider))
            .root_certs(RootCerts::from(roots.collect::<Vec<_>>().into_iter()))
            .build();
        Self { tls, token: format!("Bearer {}", read("admin.token").trim()) }
    }
}

/// The reason why network namespaces are unavailable, if they are.
pub fn missing() -> Option<String> {
    let prefix = format!("c{}-", std::process::id());
    let output = script().args(["--prefix", &prefix, "check"]).output().expect("bash should start");
    let reason = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    (!output.status.success()).then_some(reason)
}

/// Permanently moves the calling thread and its future children into a new network namespace, where
/// every port is free. An error explains why that is not permitted.
pub fn enter_new() -> Result<(), String> {
    let mut command = Command::new("unshare");
    command.args(["--net", "sh", "-c", "ip link set lo up && echo up && exec cat"]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut holder = command.spawn().map_err(|error| format!("unshare: {error}"))?;
    let up = holder.stdout.take().expect("a pipe").read_exact(&mut [0; 3]).is_ok();
    if up {
        enter_file(Path::new(&format!("/proc/{}/ns/net", holder.id())));
    }
    // The holder exits when its stdin is closed. The namespace lasts while a thread is in it.
    let exit = holder.wait_with_output().expect("the process should exit");
    if up { Ok(()) } else { Err(String::from_utf8_lossy(&exit.stderr).trim().to_owned()) }
}

fn enter_file(path: &Path) {
    let file = File::open(path).expect("the namespace");
    let kind = Some(LinkNameSpaceType::Network);
    move_into_link_name_space(std::os::fd::AsFd::as_fd(&file), kind)
        .expect("root should be able to enter the namespace");
}

fn script() -> Command {
    Command::new(faasm_harness::repository().join("scripts/netns"))
}

impl Hosts {
    /// Creates `count` hosts, and waits until their nodes are ready.
    pub fn up(count: usize) -> Self {
        Self::with_arguments(count, &[])
    }

    /// Like [`up`](Self::up), with further arguments for `scripts/netns up`.
    pub fn with_arguments(count: usize, arguments: &[&str]) -> Self {
        let binary = binary();
        let binary = binary.to_str().expect("UTF-8");
        let mut hosts = Self::create(count, &[&["--binary", binary], arguments].concat());
        hosts.access = Some(ClientAccess::of(&hosts.dir));
        hosts
    }

    /// Creates hosts without nodes.
    pub fn bare(count: usize) -> Self {
        Self::create(count, &["--bare"])
    }

    fn create(count: usize, options: &[&str]) -> Self {
        // The directory must survive a failed test, so it is not removed on drop.
        let dir = tempfile::Builder::new()
            .prefix("faasm-netns-")
            .tempdir()
            .expect("a temporary directory");
        let dir = dir.keep();
        static NEXT_NUMBER: AtomicUsize = AtomicUsize::new(0);
        let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
        let prefix = format!("t{}-{number}-", std::process::id());
        let reaper = reaper(&dir, &prefix);
        let hosts = Self { count, prefix, dir, reaper, keep_files: false, access: None };
        // Isolated, because the addresses of concurrent tests would conflict.
        hosts.must(&[&["up", &count.to_string(), "--isolated"], options].concat());
        hosts
    }

    /// Runs a command of `scripts/netns`.
    pub fn run(&self, args: &[&str]) -> Output {
        self.command(args).output().expect("bash should start")
    }

    /// Builds a command of `scripts/netns`.
    pub fn command(&self, args: &[&str]) -> Command {
        let dir = self.dir.to_str().expect("UTF-8");
        let mut command = script();
        command.args(["--dir", dir, "--prefix", &self.prefix]).args(args);
        command
    }

    /// Like [`run`](Self::run), but requires success and returns stdout.
    pub fn must(&self, args: &[&str]) -> String {
        succeeds(&mut self.command(args))
    }

    /// The prefix of the namespaces' names.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// The directory that has a subdirectory for each node.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Keeps the logs and data after the test.
    pub fn keep_files(&mut self) {
        self.keep_files = true;
    }

    /// Runs `work` on a host, where 0 is the switch. It gets a new thread, because `down` kills
    /// every process that is still on a host.
    pub fn on<T: Send>(&self, host: usize, work: impl FnOnce() -> T + Send) -> T {
        std::thread::scope(|scope| {
            let thread = scope.spawn(|| {
                self.enter(host);
                work()
            });
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    /// Permanently moves the calling thread to a host.
    fn enter(&self, host: usize) {
        let name = if host == 0 { "sw".to_owned() } else { format!("n{host}") };
        enter_file(Path::new(&format!("/run/netns/{}{name}", self.prefix)));
    }

    /// The URL of a node, from any host.
    pub fn base(&self, host: usize) -> String {
        url(host, API_PORT)
    }

    /// The process id of a node.
    pub fn pid(&self, host: usize) -> u32 {
        let file = self.dir.join(format!("n{host}/netns.pid"));
        let text = std::fs::read_to_string(file).expect("a pid file");
        text.trim().parse().expect("a number")
    }

    /// Sends a request as the admin from the node's own host, so it also reaches a partitioned
    /// node.
    pub fn request(
        &self,
        host: usize,
        line: &str,
        request: Request<'_>,
    ) -> Result<Response, ureq::Error> {
        let mut headers = Vec::from_iter(request.key.map(|key| ("idempotency-key", key)));
        headers.extend_from_slice(request.headers);
        let request =
            HttpRequest { line, body: request.body, headers: &headers, timeout: request.timeout };
        self.send(host, &request)
    }

    /// Like [`Gateways::send`], for any listener of the node.
    pub fn send_to_port(
        &self,
        host: usize,
        port: u16,
        request: &HttpRequest<'_>,
    ) -> Result<Response, ureq::Error> {
        let access = self.access.as_ref().expect("these hosts have nodes");
        let headers = [&[("authorization", &*access.token)], request.headers].concat();
        let request = HttpRequest { headers: &headers, ..*request };
        self.on(host, || request.send(&agent(access.tls.clone()), &url(host, port)))
    }
}

impl Gateways for Hosts {
    fn node_numbers(&self) -> Vec<usize> {
        (1..=self.count).collect()
    }

    fn send(&self, node: usize, request: &HttpRequest<'_>) -> Result<Response, ureq::Error> {
        self.send_to_port(node, API_PORT, request)
    }
}

fn url(host: usize, port: u16) -> String {
    format!("https://10.77.0.{host}:{port}")
}

/// The optional parts of a request.
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    pub body: &'a [u8],
    /// The Idempotency-Key.
    pub key: Option<&'a str>,
    pub headers: &'a [(&'a str, &'a str)],
    pub timeout: Duration,
}

impl Default for Request<'_> {
    fn default() -> Self {
        Self { body: b"", key: None, headers: &[], timeout: Duration::from_secs(5) }
    }
}

/// Connections are not reused, because each belongs to the namespace of one host.
fn agent(tls: TlsConfig) -> ureq::Agent {
    ureq::Agent::config_builder()
        .tls_config(tls)
        .http_status_as_error(false)
        .proxy(None)
        .max_idle_connections(0)
        .build()
        .new_agent()
}

impl Drop for Hosts {
    fn drop(&mut self) {
        let logs = Command::new(REPORT_PANICS).arg(&self.dir).status().expect("sh should start");
        if self.keep_files {
            self.run(&["down", "--keep"]);
            eprintln!("logs and data are in {}", self.dir.display());
        }
        // The reaper removes the hosts when its stdin is closed.
        drop(self.reaper.stdin.take());
        let exit = self.reaper.wait().expect("the reaper should exit");
        assert!(exit.success() || std::thread::panicking(), "the reaper failed: {exit}");
        assert!(logs.success() || std::thread::panicking(), "no node should panic");
    }
}

/// Starts a process that removes the hosts after the test process exits, even if that is killed.
fn reaper(dir: &Path, prefix: &str) -> Child {
    let mut command = Command::new("sh");
    command.args(["-c", r#"cat > /dev/null; exec "$@""#, "sh"]).stdin(Stdio::piped());
    let down = script();
    command.arg(down.get_program()).arg("--dir").arg(dir).args(["--prefix", prefix, "down"]);
    // A separate process group does not receive the tests' Ctrl-C.
    std::os::unix::process::CommandExt::process_group(&mut command, 0);
    command.spawn().expect("sh should start")
}
