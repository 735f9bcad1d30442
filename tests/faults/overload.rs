//! A user with thousands of clients gets a fair share and clear rejections. Another user's latency
//! and the node's memory stay bounded, and the node recovers when the clients leave.
//!
//! `FAASM_OVERLOAD_CLIENTS=10000` sets the number of clients, `FAASM_OVERLOAD_SECONDS` the
//! duration, and `FAASM_TEST_BIN` the node's binary.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use faasm::api::calls::CallsView;
use faasm_testkit::processes::Processes;
use faasm_testkit::users::{RawConnection, User};
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

fn number(name: &str, default: usize) -> usize {
    std::env::var(name).ok().and_then(|value| value.parse().ok()).unwrap_or(default)
}

/// Counts the response statuses. 0 stands for a broken connection.
type Codes = Mutex<BTreeMap<u16, u64>>;

/// The clients of one user, which run until they are told to stop.
struct Flood {
    address: String,
    request: String,
    codes: Codes,
    /// Rejections without a `Retry-After` header.
    missing_retry_after: AtomicU64,
    over: AtomicBool,
}

impl Flood {
    /// Sends the next request immediately, or after the delay that a rejection specifies.
    async fn client(self: Arc<Self>) {
        while !self.over.load(Ordering::Acquire) {
            if self.connection().await.is_err() {
                *self.codes.lock().unwrap().entry(0).or_default() += 1;
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
    }

    /// Sends requests on one connection until it closes.
    async fn connection(&self) -> std::io::Result<()> {
        let mut stream = TcpStream::connect(&self.address).await?;
        stream.set_nodelay(true)?;
        while !self.over.load(Ordering::Acquire) {
            stream.write_all(self.request.as_bytes()).await?;
            let head = response(&mut stream).await?;
            let status: u16 = head.get(9..12).and_then(|s| s.parse().ok()).unwrap_or(0);
            *self.codes.lock().unwrap().entry(status).or_default() += 1;
            if status != 200 {
                let wait = head.split("retry-after: ").nth(1).and_then(|rest| rest.lines().next());
                match wait.and_then(|seconds| seconds.parse().ok()) {
                    Some(seconds) => tokio::time::sleep(Duration::from_secs(seconds)).await,
                    None => drop(self.missing_retry_after.fetch_add(1, Ordering::AcqRel)),
                }
            }
            if head.contains("connection: close") {
                return Ok(());
            }
        }
        Ok(())
    }
}

/// Reads a whole response, and returns its head in lower case.
async fn response(stream: &mut TcpStream) -> std::io::Result<String> {
    let mut text = Vec::with_capacity(1024);
    loop {
        if stream.read_buf(&mut text).await? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
        let Some(end) = text.windows(4).position(|four| four == b"\r\n\r\n") else { continue };
        let head = String::from_utf8_lossy(&text[..end]).to_lowercase();
        let length = head.split("content-length: ").nth(1).and_then(|rest| rest.lines().next());
        let length: usize = length.and_then(|text| text.parse().ok()).unwrap_or(0);
        while text.len() < end + 4 + length {
            if stream.read_buf(&mut text).await? == 0 {
                return Err(std::io::ErrorKind::UnexpectedEof.into());
            }
        }
        return Ok(head);
    }
}

/// Measures another user's no-op calls while `is_running`, on a keep-alive connection and on new
/// ones. All must succeed.
fn latencies(bob: &User<'_>, is_running: &dyn Fn(usize) -> bool) -> Vec<Duration> {
    let mut kept = bob.connect(1);
    let mut took = Vec::new();
    while is_running(took.len()) {
        let started = Instant::now();
        let line = "POST /v1/functions/bob/echo/invoke";
        let (status, text) = match took.len() % 5 {
            0 => RawConnection::new(bob.cluster, 1, &bob.token).request(line, "", b"x"),
            _ => kept.request(line, "", b"x"),
        };
        assert_eq!((status, text.as_str()), (200, "x"), "alice's clients should not affect bob");
        took.push(started.elapsed());
    }
    took.sort();
    took
}

fn p99(took: &[Duration]) -> Duration {
    took[took.len() * 99 / 100]
}

/// Resident memory of the node, in MiB.
fn resident(cluster: &Processes) -> u64 {
    cluster.resident(1) >> 10
}

#[test]
fn one_users_overload_leaves_latency_and_memory_bounded() {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    setrlimit(Resource::Nofile, raised).expect("the limit of open files is raised");
    let clients = number("FAASM_OVERLOAD_CLIENTS", 2_000);
    let seconds = number("FAASM_OVERLOAD_SECONDS", 6) as u64;
    // This is the node's total limit, so alice alone could exhaust it.
    let options = format!("[gateway]\nrequests = {clients}\nconnections = {clients}\n");
    let cluster = Processes::with_options(1, &options);
    let (alice, bob) = (cluster.add_user("alice", &[]), cluster.add_user("bob", &[]));
    alice.must_upload("sleep");
    bob.must_upload("echo");

    let calm = |most: usize| latencies(&bob, &|count| count < most);
    let before = (p99(&calm(500)), resident(&cluster));
    let flood = Arc::new(Flood {
        address: cluster.base(1).trim_start_matches("http://").to_owned(),
        request: format!(
            "POST /v1/functions/alice/sleep/invoke?arg=2000 HTTP/1.1\r\nhost: n\r\nauthorization: \
             Bearer {}\r\ncontent-length: 0\r\n\r\n",
            alice.token
        ),
        codes: Mutex::default(),
        missing_retry_after: AtomicU64::new(0),
        over: AtomicBool::new(false),
    });
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .expect("a runtime");
    for _ in 0..clients {
        runtime.spawn(flood.clone().client());
    }
    wait_for("alice is rejected", WAIT_TIMEOUT, || flood.codes.lock().unwrap().get(&429).copied());
    // All clients connect at once. Alice may hold half of the connections, and the address that she
    // shares with bob three quarters.
    let admin = cluster.admin();
    let token = format!("Bearer {}", admin.token);
    wait_for("the rejected clients have disconnected", WAIT_TIMEOUT, || {
        let headers = [("authorization", token.as_str())];
        let text = cluster.try_request_with(1, "GET /metrics", b"", &headers).ok()?.text();
        let open = text.lines().find_map(|line| line.strip_prefix("faasm_http_connections "));
        open?.parse().ok().filter(|open: &usize| *open < clients * 5 / 8)
    });
    let until = Instant::now() + Duration::from_secs(seconds);
    let took = latencies(&bob, &|_| Instant::now() < until);
    let during = (p99(&took), resident(&cluster));
    // Only her calls, because the gauge counts those of all users.
    let share = clients / 5;
    let line = format!("GET /v1/calls?user=alice&limit={}", share + 1);
    let listed: CallsView = admin.request(1, &line, b"").json();
    let live = listed.calls.len();
    assert!(
        (1..=share).contains(&live),
        "alice has {live} running calls, but her share is {share}"
    );
    flood.over.store(true, Ordering::Release);
    runtime.shutdown_timeout(Duration::from_secs(5));
    // The node recovers by itself, and serves alice again.
    wait_for("the flood's resources are released", WAIT_TIMEOUT, || {
        let text = admin.request(1, "GET /metrics", b"").text();
        let zero = |name: &str| text.lines().any(|line| line == format!("{name} 0"));
        (zero("faasm_instances") && zero("faasm_calls_live")).then_some(())
    });
    assert_eq!(alice.invoke(1, "sleep", "arg=1", b"").status, 200);
    let after = (p99(&calm(500)), resident(&cluster));

    let codes = flood.codes.lock().unwrap().clone();
    let count = |status: u16| codes.get(&status).copied().unwrap_or(0);
    println!(
        "{clients} clients: p99 of the other user before, during ({} calls), after: {:?}, {:?}, \
         {:?}; p50 during {:?}; MiB resident: {}, {}, {}; answers (0: broken): {codes:?}",
        took.len(),
        before.0,
        during.0,
        after.0,
        took[took.len() / 2],
        before.1,
        during.1,
        after.1
    );
    assert!(count(200) > 0 && count(429) > 0, "{codes:?}");
    assert_eq!(count(500) + count(502) + count(504), 0, "{codes:?}");
    assert_eq!(
        flood.missing_retry_after.load(Ordering::Acquire),
        0,
        "every rejection should have Retry-After"
    );
    // The goal is 25 ms on an idle machine. This bound only detects queueing behind alice's calls,
    // which take two seconds each.
    assert!(during.0 < Duration::from_millis(1_500), "p99 during the overload was {:?}", during.0);
    let per_client = (during.1.saturating_sub(before.1) << 10) / clients as u64;
    assert!(per_client < 200, "{per_client} KiB per client");
    assert!(after.1 < before.1 + 64 + ((clients as u64 * 64) >> 10), "{} MiB are kept", after.1);
}

/// Alice's calls may hold half of the node's bytes, and one output is half of that.
const HELD: u64 = 32 << 20;
const OUTPUT: u64 = 16 << 20;

/// Several kinds of client that hold on to resources.
struct AbusiveClients {
    address: String,
    token: String,
    over: AtomicBool,
    /// Requests on half-closed connections, which count as disconnected and are either served or
    /// aborted.
    halves: AtomicU64,
    /// Request heads that were rejected as too large.
    rejected: AtomicU64,
    /// The numbers of unread outputs that were sent and rejected.
    unread: [AtomicU64; 2],
}

impl AbusiveClients {
    async fn begin(&self, text: String) -> std::io::Result<TcpStream> {
        let mut stream = TcpStream::connect(&self.address).await?;
        stream.write_all(text.as_bytes()).await?;
        Ok(stream)
    }

    fn head(&self, line: &str, length: usize) -> String {
        format!(
            "{line} HTTP/1.1\r\nhost: n\r\nauthorization: Bearer {}\r\ncontent-length: \
             {length}\r\n\r\n",
            self.token
        )
    }

    /// Sends a prefix, and then an occasional byte.
    async fn slow(self: Arc<Self>, begin: String) -> std::io::Result<()> {
        let mut stream = self.begin(begin).await?;
        while !self.over.load(Ordering::Acquire) {
            stream.write_all(b"x").await?;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    }

    /// Sends headers endlessly.
    async fn long_head(self: Arc<Self>) -> std::io::Result<()> {
        while !self.over.load(Ordering::Acquire) {
            let mut stream = self.begin("GET /healthz HTTP/1.1\r\n".to_owned()).await?;
            let mut sent = Ok(());
            for _ in 0..100 {
                sent = stream.write_all(format!("x: {}\r\n", "y".repeat(10_000)).as_bytes()).await;
                if sent.is_err() {
                    break;
                }
            }
            let head = response(&mut stream).await;
            if sent.is_err() || head.is_ok_and(|head| head.starts_with("http/1.1 431")) {
                self.rejected.fetch_add(1, Ordering::AcqRel);
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    }

    /// Half-closes the connection after a request.
    async fn half_closed(self: Arc<Self>) -> std::io::Result<()> {
        while !self.over.load(Ordering::Acquire) {
            let line = "POST /v1/functions/alice/sleep/invoke?arg=50";
            let mut stream = self.begin(self.head(line, 0)).await?;
            stream.shutdown().await?;
            let _ = response(&mut stream).await;
            self.halves.fetch_add(1, Ordering::AcqRel);
        }
        Ok(())
    }

    /// Requests a large output, and reads only the status line.
    async fn reads_nothing(self: Arc<Self>) -> std::io::Result<()> {
        let line = format!("POST /v1/functions/alice/big_output/invoke?arg={OUTPUT}");
        let mut stream = self.begin(self.head(&line, 0)).await?;
        let mut status = [0; 12];
        stream.read_exact(&mut status).await?;
        self.unread[usize::from(!status.ends_with(b"200"))].fetch_add(1, Ordering::AcqRel);
        while !self.over.load(Ordering::Acquire) {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    }
}

#[test]
fn slow_and_stalled_clients_block_nobody_and_hold_little_memory() {
    let each = number("FAASM_ODD_CLIENTS", 4);
    let seconds = number("FAASM_OVERLOAD_SECONDS", 2) as u64;
    let options = format!("[calls]\nheld_bytes = {}\n", 2 * HELD);
    let cluster = Processes::with_options(1, &options);
    let (alice, bob) = (cluster.add_user("alice", &[]), cluster.add_user("bob", &[]));
    alice.must_upload("sleep");
    alice.must_upload("big_output");
    bob.must_upload("echo");
    let large = || alice.invoke(1, "big_output", &format!("arg={OUTPUT}"), b"").status;
    assert_eq!(large(), 200);
    let before = resident(&cluster);
    let abusive = Arc::new(AbusiveClients {
        address: cluster.base(1).trim_start_matches("http://").to_owned(),
        token: alice.token.clone(),
        over: AtomicBool::new(false),
        halves: AtomicU64::new(0),
        rejected: AtomicU64::new(0),
        unread: [AtomicU64::new(0), AtomicU64::new(0)],
    });
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .expect("a runtime");
    let upload = abusive.head("PUT /v1/functions/alice/never", 1 << 20);
    for _ in 0..each {
        runtime.spawn(abusive.clone().slow("GET /healthz HTTP/1.1\r\nx: ".to_owned()));
        runtime.spawn(abusive.clone().slow(upload.clone()));
        runtime.spawn(abusive.clone().long_head());
        runtime.spawn(abusive.clone().half_closed());
        runtime.spawn(abusive.clone().reads_nothing());
    }
    let unread = |which: usize| abusive.unread[which].load(Ordering::Acquire);
    wait_for("all stalled readers have a response", WAIT_TIMEOUT, || {
        (unread(0) + unread(1) == each as u64).then_some(())
    });
    let until = Instant::now() + Duration::from_secs(seconds);
    let took = latencies(&bob, &|_| Instant::now() < until);
    let during = resident(&cluster);
    abusive.over.store(true, Ordering::Release);
    runtime.shutdown_timeout(Duration::from_secs(5));
    let rejected = abusive.rejected.load(Ordering::Acquire);
    let halves = abusive.halves.load(Ordering::Acquire);
    println!(
        "{each} clients of each kind: p99 of the other user {:?} ({} calls); MiB resident {before}, \
         {during}; {halves} half-closed over, {rejected} long heads rejected; unread: {} sent, \
         {} rejected",
        p99(&took),
        took.len(),
        unread(0),
        unread(1)
    );
    // In a small sample, one call may be slow because the machine is busy.
    let median = took[took.len() / 2];
    assert!(median < Duration::from_millis(500), "median of the other user {median:?}");
    assert!(halves > 0 && rejected > 0, "{halves} half-closed over, {rejected} rejected");
    assert!(unread(0) > 0 && unread(0) <= HELD / OUTPUT, "{} outputs wait for readers", unread(0));
    let admin = cluster.admin();
    wait_for("none of their calls is left", WAIT_TIMEOUT, || {
        let text = admin.request(1, "GET /metrics", b"").text();
        text.lines().any(|line| line == "faasm_calls_live 0").then_some(())
    });
    // Outputs that were read or abandoned no longer count.
    wait_for("a large output is sent again", WAIT_TIMEOUT, || (large() == 200).then_some(()));
}
