//! How a node without data tells the others that it is waiting for a cluster to form.
//!
//! It has no certificate yet, so it answers in plain HTTP on its HTTP port, with status 503. A
//! request with a challenge also gets a random id of the process, and a MAC that is keyed with the
//! admin token. The MAC covers the list of initial nodes, so nodes with different lists never agree.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use faasm_config::HostPort;
use faasm_wire::consensus::members::TokenHash;
use faasm_wire::users::token;

const CHALLENGE_HEADER: &str = "faasm-challenge";
const ANSWER_HEADER: &str = "faasm-waiting";
const MAC_PURPOSE: &str = "faasm 2026 waiting to form a cluster";
const BODY: &str = r#"{"error":{"code":"FAASM_EUNAVAILABLE","detail":"this node is waiting for its cluster to form"}}"#;
const MAX_HEAD_BYTES: u64 = 8 << 10;
/// The limit for connecting, and for each request and response.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Requests are answered one at a time, so a silent client must not delay the others for long.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(300);
const ACCEPT_INTERVAL: Duration = Duration::from_millis(20);

/// What all nodes of one cluster have in common before it exists.
#[derive(Clone)]
pub struct SharedSecret {
    pub token: TokenHash,
    pub initial_nodes: Vec<HostPort>,
}

impl SharedSecret {
    fn mac(&self, challenge: &str, process: u128) -> blake3::Hash {
        let nodes: Vec<String> = self.initial_nodes.iter().map(HostPort::to_string).collect();
        let message = format!("{process}\n{}\n{challenge}", nodes.join(","));
        token::mac(&self.token, MAC_PURPOSE, message.as_bytes())
    }
}

/// What listens at an initial node's address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NodeState {
    /// A node without data that has the same secret, in the process with this id.
    Waiting(u128),
    /// A node without data, but with another token or list of initial nodes.
    Mismatched,
    /// Another HTTP or TLS server, probably a member of the cluster.
    Serving,
    Unreachable(String),
}

/// Answers requests until it is dropped.
pub struct Responder {
    /// The random id of this process.
    pub process: u128,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Responder {
    pub fn start(listener: TcpListener, secret: SharedSecret) -> io::Result<Self> {
        listener.set_nonblocking(true)?;
        let (process, stop) = (rand::random(), Arc::new(AtomicBool::new(false)));
        let stopped = Arc::clone(&stop);
        let thread =
            std::thread::Builder::new().name("faasm-waiting".to_owned()).spawn(move || {
                while !stopped.load(Ordering::Relaxed) {
                    match listener.accept() {
                        // The client notices a failure, and retries.
                        Ok((stream, _)) => drop(respond(&stream, &secret, process)),
                        Err(_) => std::thread::park_timeout(ACCEPT_INTERVAL),
                    }
                }
            })?;
        Ok(Self { process, stop, thread: Some(thread) })
    }
}

impl Drop for Responder {
    /// Waits for the thread, so that the port is free afterwards.
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            // A panic has already been printed, and has closed the port too.
            let _panicked = thread.join();
        }
    }
}

fn respond(mut stream: &TcpStream, secret: &SharedSecret, process: u128) -> io::Result<()> {
    stream.set_write_timeout(Some(REQUEST_TIMEOUT))?;
    let answer = read_header(stream, CHALLENGE_HEADER, REQUEST_TIMEOUT)?.map(|challenge| {
        format!("{ANSWER_HEADER}: {process} {}\r\n", secret.mac(&challenge, process))
    });
    let response = format!(
        "HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\ncontent-type: \
         application/json\r\ncontent-length: {}\r\n{}\r\n{BODY}",
        BODY.len(),
        answer.unwrap_or_default()
    );
    stream.write_all(response.as_bytes())
}

/// Reads the head of an HTTP message, and returns the value of one header.
fn read_header(stream: &TcpStream, name: &str, timeout: Duration) -> io::Result<Option<String>> {
    let deadline = Instant::now() + timeout;
    stream.set_read_timeout(Some(timeout))?;
    let mut reader = BufReader::new(stream.take(MAX_HEAD_BYTES));
    let mut head = Vec::new();
    while !head.windows(4).any(|end| end == b"\r\n\r\n") {
        let received = reader.fill_buf()?;
        head.extend_from_slice(received);
        let count = received.len();
        reader.consume(count);
        if count == 0 || !head[0].is_ascii_uppercase() || Instant::now() > deadline {
            return Err(io::Error::other("the message is not HTTP"));
        }
    }
    let head = String::from_utf8_lossy(&head);
    let mut headers = head.lines().filter_map(|line| line.split_once(':'));
    let found = headers.find(|(found, _)| found.eq_ignore_ascii_case(name));
    Ok(found.map(|(_, value)| value.trim().to_owned()))
}

/// Asks the node at `address` whether it is waiting.
pub fn probe(address: &HostPort, secret: &SharedSecret) -> NodeState {
    let mut stream = match connect(address) {
        Ok(stream) => stream,
        Err(error) => return NodeState::Unreachable(error.to_string()),
    };
    let challenge = rand::random::<u128>().to_string();
    let request = format!(
        "GET /healthz HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n{CHALLENGE_HEADER}: \
         {challenge}\r\n\r\n"
    );
    let sent = stream.write_all(request.as_bytes());
    let Ok(Some(answer)) = sent.and_then(|()| read_header(&stream, ANSWER_HEADER, TIMEOUT)) else {
        return NodeState::Serving;
    };
    let verified = answer.split_once(' ').and_then(|(process, mac)| {
        let process = process.parse().ok()?;
        // Hashes are compared in constant time.
        (blake3::Hash::from_hex(mac).ok()? == secret.mac(&challenge, process)).then_some(process)
    });
    verified.map_or(NodeState::Mismatched, NodeState::Waiting)
}

fn connect(address: &HostPort) -> io::Result<TcpStream> {
    let attempt = |previous: io::Result<TcpStream>, at: &SocketAddr| {
        previous.or_else(|_| TcpStream::connect_timeout(at, TIMEOUT))
    };
    let stream = address.resolve()?.iter().fold(Err(io::ErrorKind::NotFound.into()), attempt)?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_with_the_same_token_and_list_counts_as_waiting() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = HostPort::from(listener.local_addr().unwrap());
        let secret =
            SharedSecret { token: TokenHash::of("one"), initial_nodes: vec![address.clone()] };
        let responder = Responder::start(listener, secret.clone()).unwrap();
        // A loaded machine can exceed the short timeouts.
        let state = |secret: &SharedSecret| {
            (0..20).map(|_| probe(&address, secret)).find(|state| *state != NodeState::Serving)
        };
        assert_eq!(state(&secret), Some(NodeState::Waiting(responder.process)));
        let other_token = SharedSecret { token: TokenHash::of("two"), ..secret.clone() };
        assert_eq!(state(&other_token), Some(NodeState::Mismatched));
        let other_list = SharedSecret { initial_nodes: Vec::new(), ..secret };
        assert_eq!(state(&other_list), Some(NodeState::Mismatched));
    }
}
