//! A loopback server whose responses are raw bytes, so that tests can also send invalid ones.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use rustls::{ServerConfig, ServerConnection, StreamOwned};

trait Stream: Read + Write + Send {}

impl<T: Read + Write + Send> Stream for T {}

/// A request whose head has been read.
pub struct Exchange {
    pub head: String,
    /// How many requests its connection has carried before.
    pub earlier: usize,
    stream: BufReader<Box<dyn Stream>>,
}

impl Exchange {
    pub fn path(&self) -> &str {
        self.head.split(' ').nth(1).expect("the request line should have a target")
    }

    pub fn send(&mut self, bytes: impl AsRef<[u8]>) -> io::Result<()> {
        self.stream.get_mut().write_all(bytes.as_ref())?;
        self.stream.get_mut().flush()
    }

    /// Sends a complete response. `status` may be followed by header lines.
    pub fn respond(&mut self, status: &str, body: impl AsRef<[u8]>) -> io::Result<()> {
        let body = body.as_ref();
        let head = format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n", body.len());
        self.send([head.as_bytes(), body].concat())
    }

    /// Sends bytes and closes the connection.
    pub fn send_last(&mut self, bytes: impl AsRef<[u8]>) -> io::Result<()> {
        self.send(bytes).and(Err(io::ErrorKind::ConnectionAborted.into()))
    }

    /// Responds with the request itself.
    pub fn reflect(&mut self) -> io::Result<()> {
        let request = [self.head.clone().into_bytes(), self.read_body()?].concat();
        self.respond("200 OK", request)
    }

    /// Sends each chunk of the body back as it arrives.
    pub fn echo_chunks(&mut self) -> io::Result<()> {
        self.send("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")?;
        loop {
            let chunk = self.read_chunk()?;
            self.send([format!("{:x}\r\n", chunk.len()).as_bytes(), &chunk, b"\r\n"].concat())?;
            if chunk.is_empty() {
                return Ok(());
            }
        }
    }

    pub fn read_body(&mut self) -> io::Result<Vec<u8>> {
        let length = self.head.lines().find_map(|line| line.strip_prefix("Content-Length: "));
        let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        self.stream.read_exact(&mut body)?;
        while self.head.contains("Transfer-Encoding: chunked") {
            match self.read_chunk()? {
                chunk if chunk.is_empty() => break,
                chunk => body.extend(chunk),
            }
        }
        Ok(body)
    }

    /// Waits until the client closes the connection.
    pub fn hang(&mut self) -> io::Result<()> {
        io::copy(&mut self.stream, &mut io::sink()).map(drop)
    }

    fn read_chunk(&mut self) -> io::Result<Vec<u8>> {
        let mut line = String::new();
        self.stream.read_line(&mut line)?;
        let len = usize::from_str_radix(line.trim(), 16).map_err(io::Error::other)?;
        let mut chunk = vec![0; len + 2];
        self.stream.read_exact(&mut chunk)?;
        chunk.truncate(len);
        Ok(chunk)
    }

    fn read_head(&mut self) -> bool {
        self.head.clear();
        while !self.head.ends_with("\r\n\r\n") {
            if !matches!(self.stream.read_line(&mut self.head), Ok(1..)) {
                return false;
            }
        }
        true
    }
}

/// Handles a request. An error closes the connection.
pub trait Handler: Fn(&mut Exchange) -> io::Result<()> + Send + Sync + 'static {}

impl<T: Fn(&mut Exchange) -> io::Result<()> + Send + Sync + 'static> Handler for T {}

/// Runs until the test process exits.
pub struct TestServer {
    pub address: SocketAddr,
    scheme: &'static str,
    connections: Arc<AtomicUsize>,
}

impl TestServer {
    pub fn plain(handler: impl Handler) -> Self {
        Self::start("127.0.0.1", None, handler)
    }

    pub fn start(ip: &str, tls: Option<Arc<ServerConfig>>, handler: impl Handler) -> Self {
        let listener = TcpListener::bind((ip, 0)).expect("a port should be free");
        let address = listener.local_addr().expect("the listener should have an address");
        let scheme = if tls.is_some() { "https" } else { "http" };
        let (connections, handler) = (Arc::new(AtomicUsize::new(0)), Arc::new(handler));
        let server = Self { address, scheme, connections: connections.clone() };
        std::thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                connections.fetch_add(1, Ordering::SeqCst);
                let stream: Box<dyn Stream> = match tls.clone().map(ServerConnection::new) {
                    Some(session) => Box::new(StreamOwned::new(session.unwrap(), socket)),
                    None => Box::new(socket),
                };
                let (stream, handler) = (BufReader::new(stream), handler.clone());
                std::thread::spawn(move || {
                    let mut exchange = Exchange { head: String::new(), earlier: 0, stream };
                    while exchange.read_head() && handler(&mut exchange).is_ok() {
                        exchange.earlier += 1;
                    }
                });
            }
        });
        server
    }

    pub fn url(&self, path: &str) -> String {
        format!("{}://{}{path}", self.scheme, self.address)
    }

    /// The number of connections so far.
    pub fn connections(&self) -> usize {
        self.connections.load(Ordering::SeqCst)
    }
}
