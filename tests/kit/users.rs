//! Users of a cluster of real processes, each with a token.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::Value;

use crate::client::Response;
use crate::guests::guest_bytes;
use crate::processes::Processes;

/// A client that authenticates as one user.
pub struct User<'a> {
    pub cluster: &'a Processes,
    pub name: String,
    pub token: String,
}

impl Processes {
    /// The admin, with the cluster's initial token.
    pub fn admin(&self) -> User<'_> {
        let token = std::fs::read_to_string(self.dir().join("admin.token")).expect("a token");
        let (name, token) = ("admin".to_owned(), token.trim().to_owned());
        User { cluster: self, name, token }
    }

    /// Creates a user with `faasm user add`.
    pub fn add_user(&self, name: &str, limits: &[&str]) -> User<'_> {
        let token = self.run_ok(&[&["user", "add", name], limits].concat());
        let (name, token) = (name.to_owned(), token.trim().to_owned());
        assert!(token.starts_with("faasm_") && token.len() == 70, "{token}");
        User { cluster: self, name, token }
    }
}

impl User<'_> {
    /// Sends a request to a node.
    pub fn request(&self, node: usize, line: &str, body: &[u8]) -> Response {
        self.request_with(node, line, body, &[])
    }

    /// Sends a request with additional headers.
    pub fn request_with(
        &self,
        node: usize,
        line: &str,
        body: &[u8],
        headers: &[(&str, &str)],
    ) -> Response {
        let bearer = format!("Bearer {}", self.token);
        let headers = [headers, &[("authorization", &*bearer)]].concat();
        let response = self.cluster.try_request_with(node, line, body, &headers);
        response.unwrap_or_else(|error| panic!("n{node}: {line}: {error}"))
    }

    /// Uploads a guest under a name.
    pub fn upload(&self, node: usize, source: &str, name: &str) -> Response {
        let wasm = guest_bytes(source);
        self.request(node, &format!("PUT /v1/functions/{}/{name}", self.name), &wasm)
    }

    /// Uploads a guest, and asserts success.
    pub fn must_upload(&self, name: &str) {
        let response = self.upload(1, name, name);
        assert_eq!(response.status, 200, "{}", response.text());
    }

    /// Invokes one of the user's functions.
    pub fn invoke(&self, node: usize, name: &str, query: &str, input: &[u8]) -> Response {
        let line = format!("POST /v1/functions/{}/{name}/invoke?{query}", self.name);
        self.request(node, &line, input)
    }

    /// Submits a durable call, and returns its id.
    pub fn submit(&self, node: usize, name: &str, query: &str) -> String {
        let response = self.invoke(node, name, &format!("async&{query}"), b"");
        assert_eq!(response.status, 202, "{}", response.text());
        response.json::<Value>()["call"].as_str().expect("an id").to_owned()
    }

    /// The ids of the running calls that the user can see.
    pub fn calls(&self, node: usize, query: &str) -> Vec<String> {
        let view: Value = self.request(node, &format!("GET /v1/calls?{query}"), b"").json();
        let calls = view["calls"].as_array().expect("a list");
        calls.iter().map(|call| call["call"].as_str().expect("an id").to_owned()).collect()
    }

    /// Opens a keep-alive connection to a node.
    pub fn connect(&self, node: usize) -> RawConnection {
        RawConnection::new(self.cluster, node, &self.token)
    }
}

/// An HTTP connection that sends requests verbatim.
pub struct RawConnection {
    stream: TcpStream,
    token: String,
    closes: bool,
}

impl RawConnection {
    /// Connects to a node; an empty token is not sent.
    pub fn new(cluster: &Processes, node: usize, token: &str) -> Self {
        Self::try_new(cluster, node, token).expect("connected")
    }

    /// Like [`new`](Self::new), for a node that may be down.
    pub fn try_new(cluster: &Processes, node: usize, token: &str) -> std::io::Result<Self> {
        let address = cluster.base(node).trim_start_matches("http://");
        let stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(Duration::from_secs(30))).expect("set");
        stream.set_nodelay(true).expect("set");
        Ok(Self { stream, token: token.to_owned(), closes: false })
    }

    /// Whether the node has closed the connection, or has announced that it will.
    pub fn is_closed(&self) -> bool {
        self.stream.set_nonblocking(true).expect("set");
        let open = self.stream.peek(&mut [0]).is_err_and(|e| e.kind() == ErrorKind::WouldBlock);
        self.stream.set_nonblocking(false).expect("set");
        self.closes || !open
    }

    /// Sends a request. `line` omits the HTTP version, and each header ends with CRLF.
    pub fn send(&mut self, line: &str, headers: &str, body: &[u8]) {
        let token = match self.token.as_str() {
            "" => String::new(),
            token => format!("authorization: Bearer {token}\r\n"),
        };
        let length = body.len();
        let head = format!(
            "{line} HTTP/1.1\r\nhost: localhost\r\n{token}{headers}content-length: {length}\r\n\r\n"
        );
        // The node may reject a request before it is sent completely. Only the response matters.
        let sent =
            self.stream.write_all(head.as_bytes()).and_then(|()| self.stream.write_all(body));
        let closed = [ErrorKind::BrokenPipe, ErrorKind::ConnectionReset];
        assert!(
            sent.is_ok() || sent.is_err_and(|error| closed.contains(&error.kind())),
            "not sent"
        );
    }

    /// Reads a response: its status and its body.
    pub fn receive(&mut self) -> (u16, String) {
        let mut head = Vec::new();
        let mut byte = [0];
        while !head.ends_with(b"\r\n\r\n") {
            self.stream.read_exact(&mut byte).expect("a response");
            head.push(byte[0]);
        }
        let head = String::from_utf8(head).expect("text").to_lowercase();
        self.closes = head.contains("\r\nconnection: close\r\n");
        let status = head.split(' ').nth(1).and_then(|word| word.parse().ok()).expect("a status");
        let length = head.split("content-length: ").nth(1).and_then(|rest| rest.lines().next());
        let length = length.and_then(|length| length.parse().ok()).unwrap_or(0);
        let mut body = vec![0; length];
        self.stream.read_exact(&mut body).expect("a body");
        (status, String::from_utf8_lossy(&body).into_owned())
    }

    /// Sends a request, and reads its response.
    pub fn request(&mut self, line: &str, headers: &str, body: &[u8]) -> (u16, String) {
        self.send(line, headers, body);
        self.receive()
    }
}
