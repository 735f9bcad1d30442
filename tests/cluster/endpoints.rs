//! Functions as HTTP endpoints, through curl and raw sockets.

#[path = "endpoints/access.rs"]
mod access;
#[path = "endpoints/cgi.rs"]
mod cgi;
#[path = "endpoints/disconnects.rs"]
mod disconnects;
#[path = "endpoints/monitoring.rs"]
mod monitoring;
#[path = "endpoints/nginx.rs"]
mod nginx;
#[path = "endpoints/proxies.rs"]
mod proxies;
#[path = "endpoints/streaming.rs"]
mod streaming;

use std::io::{Read, Seek, Write};
use std::net::TcpStream;
use std::process::Command;

use faasm_testkit::guests::guest;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::WAIT_TIMEOUT;

/// A cluster with web listeners. Requests go to n1.
struct Site {
    cluster: Processes,
    url: String,
}

/// What curl received.
#[derive(Debug)]
struct Received {
    /// curl's exit code.
    exit: i32,
    status: u16,
    /// The final head, in lower case.
    head: String,
    body: Vec<u8>,
}

impl Received {
    fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    fn header(&self, name: &str) -> Option<&str> {
        header(&self.head, name)
    }

    /// The value of a variable in the output of the guest's default action.
    fn variable(&self, name: &str) -> Option<String> {
        let text = self.text();
        text.lines().find_map(|line| Some(line.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
    }
}

fn header<'a>(head: &'a str, name: &str) -> Option<&'a str> {
    head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}

impl Site {
    /// `options` continues the `[web]` table of the nodes' settings.
    fn start(nodes: usize, options: &str) -> Self {
        let options = format!("[web]\naddress = \"127.0.0.1:0\"\n{options}");
        let cluster = Processes::with_options(nodes, &options);
        let status: serde_json::Value =
            serde_json::from_str(&cluster.run_ok(&["cluster", "status", "--json"])).unwrap();
        let url = status["nodes"][0]["web"].as_str().expect("n1 should have a web URL").to_owned();
        Self { cluster, url }
    }

    /// Uploads `tests/guests/cgi.c` as an endpoint.
    fn upload(&self, function: &str, flags: &[&str]) {
        let module = guest("cgi");
        let command = ["upload", function, module.to_str().unwrap(), "--http"];
        self.cluster.run_ok(&[&command[..], flags].concat());
    }

    /// Uploads `tests/guests/webhook.c` as a public endpoint.
    fn upload_webhook(&self, function: &str, flags: &[&str]) {
        let module = guest("webhook");
        let command = ["upload", function, module.to_str().unwrap(), "--http", "--public"];
        self.cluster.run_ok(&[&command[..], flags].concat());
    }

    /// The URL of a node's web listener.
    fn url_of(&self, node: usize) -> String {
        self.cluster.ready(node).expect("the node should respond").1.web.unwrap()
    }

    fn curl(&self, path: &str, options: &[&str]) -> Received {
        self.curl_with_stdin(path, options, b"")
    }

    fn post(&self, path: &str, options: &[&str], body: &[u8]) -> Received {
        self.curl_with_stdin(path, &[&["--data-binary", "@-"][..], options].concat(), body)
    }

    fn curl_with_stdin(&self, path: &str, options: &[&str], input: &[u8]) -> Received {
        let mut stdin = tempfile::tempfile().unwrap();
        stdin.write_all(input).unwrap();
        stdin.rewind().unwrap();
        let heads = tempfile::NamedTempFile::new().unwrap();
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--noproxy", "*", "--max-time", "60", "--path-as-is"]);
        curl.arg("--cacert").arg(self.cluster.dir().join("ca/ca.pem"));
        curl.arg("--dump-header").arg(heads.path());
        let output = curl.args(options).arg(format!("{}{path}", self.url)).stdin(stdin).output();
        let output = output.expect("curl should be installed");
        let heads = String::from_utf8_lossy(&std::fs::read(heads.path()).unwrap()).to_lowercase();
        let head = heads.trim_end().rsplit("\r\n\r\n").next().unwrap().to_owned();
        let status = head.split(' ').nth(1).map_or(0, |code| code.parse().unwrap());
        Received { exit: output.status.code().unwrap(), status, head, body: output.stdout }
    }

    /// Opens a plain connection and sends a request head with these further header lines.
    fn send_head(&self, line: &str, headers: &str) -> TcpStream {
        let mut stream = TcpStream::connect(self.url.trim_start_matches("http://")).unwrap();
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        stream.set_write_timeout(Some(WAIT_TIMEOUT)).unwrap();
        let head = format!("{line} HTTP/1.1\r\nhost: localhost\r\n{headers}\r\n");
        stream.write_all(head.as_bytes()).unwrap();
        stream
    }
}

/// Reads up to and including `marker`.
fn read_until(stream: &mut TcpStream, marker: &str) -> String {
    let mut text = Vec::new();
    while !text.ends_with(marker.as_bytes()) {
        let mut byte = [0];
        if let Err(error) = stream.read_exact(&mut byte) {
            panic!("{error} before {marker:?}, after {:?}", String::from_utf8_lossy(&text));
        }
        text.push(byte[0]);
    }
    String::from_utf8_lossy(&text).into_owned()
}

/// Bytes in which a lost, repeated or reordered piece is noticeable.
fn pattern(len: u32) -> Vec<u8> {
    (0..len).map(|index| (index.wrapping_mul(2_654_435_761) >> 24) as u8).collect()
}
