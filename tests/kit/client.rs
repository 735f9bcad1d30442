//! An HTTP client whose requests are written as a line, such as `GET /v1/nodes`.

use std::time::Duration;

use faasm::api::calls::{ErrorBody, NODE_HEADER};
use serde::de::DeserializeOwned;

/// The timeout of a whole request, unless a test chooses another.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// A request to a node.
pub struct HttpRequest<'a> {
    /// The method and the path.
    pub line: &'a str,
    pub body: &'a [u8],
    pub headers: &'a [(&'a str, &'a str)],
    pub timeout: Duration,
}

impl<'a> HttpRequest<'a> {
    pub fn new(line: &'a str, body: &'a [u8], headers: &'a [(&'a str, &'a str)]) -> Self {
        Self { line, body, headers, timeout: REQUEST_TIMEOUT }
    }

    /// Sends the request to the node at the URL `base`, and reads the whole response.
    pub fn send(&self, agent: &ureq::Agent, base: &str) -> Result<Response, ureq::Error> {
        let (method, path) = self.line.split_once(' ').expect("a method and a path");
        let mut request = http::Request::builder().method(method).uri(format!("{base}{path}"));
        for (name, value) in self.headers {
            request = request.header(*name, *value);
        }
        let request = agent.configure_request(request.body(self.body)?);
        let request = request.timeout_global(Some(self.timeout)).allow_non_standard_methods(true);
        let (head, mut body) = agent.run(request.build())?.into_parts();
        let body = body.with_config().limit(1 << 30).read_to_vec()?;
        Ok(Response { status: head.status.as_u16(), headers: head.headers, body })
    }
}

/// The HTTP APIs of a cluster's nodes, for clients that work with any kind of test cluster.
pub trait Gateways: Send + Sync {
    /// The numbers of the nodes that may be running.
    fn node_numbers(&self) -> Vec<usize>;
    /// Sends a request as the admin. Only a failed connection is an error.
    fn send(&self, node: usize, request: &HttpRequest<'_>) -> Result<Response, ureq::Error>;
}

/// A complete HTTP response.
#[derive(Debug)]
pub struct Response {
    pub status: u16,
    pub headers: http::HeaderMap,
    pub body: Vec<u8>,
}

impl Response {
    /// The body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The body as JSON.
    pub fn json<T: DeserializeOwned>(&self) -> T {
        serde_json::from_slice(&self.body).unwrap_or_else(|why| panic!("{why}: {}", self.text()))
    }

    /// The code of an error.
    pub fn code(&self) -> String {
        assert!(self.status >= 400, "expected an error, got {} {}", self.status, self.text());
        self.json::<ErrorBody>().error.code
    }

    /// The value of a header, which is empty if it is missing.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().expect("text"))
    }

    /// The node that ran the call.
    pub fn node(&self) -> &str {
        self.header(NODE_HEADER)
    }
}

/// A client that returns error statuses as responses, and opens a connection for each request.
pub fn agent() -> ureq::Agent {
    ureq::Agent::config_builder()
        .http_status_as_error(false)
        .proxy(None)
        // A pooled connection would break when its node is killed, and fail the next request.
        .max_idle_connections(0)
        .timeout_connect(Some(Duration::from_secs(2)))
        .timeout_global(Some(REQUEST_TIMEOUT))
        .build()
        .new_agent()
}
