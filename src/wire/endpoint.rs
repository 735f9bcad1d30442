//! Messages about calls that serve an HTTP request. The call's *origin* has the client's
//! connection, and its *host* runs the function.

use rkyv::{Archive, Deserialize, Serialize};

/// An HTTP request, apart from its body. The body starts with the call's input.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct EndpointRequest {
    /// The method, as it is recorded.
    pub method: String,
    /// The path, as it is recorded.
    pub path: String,
    /// The CGI variables, as `NAME=value` with a NUL after each. Values need not be UTF-8.
    pub variables: Vec<u8>,
    /// Whether the body continues after the input.
    pub has_more_body: bool,
}

impl EndpointRequest {
    pub fn is_head(&self) -> bool {
        self.method == "HEAD"
    }

    pub fn summary(&self, status: Option<u16>) -> HttpSummary {
        HttpSummary { method: self.method.clone(), path: self.path.clone(), status }
    }
}

/// What a call's record and span retain of its HTTP request and response.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct HttpSummary {
    pub method: String,
    /// Percent-encoded, and without the query, which may contain secrets.
    pub path: String,
    /// `None` as long as there is no response.
    pub status: Option<u16>,
}

impl HttpSummary {
    /// Its size in memory.
    pub fn bytes(&self) -> usize {
        size_of::<Self>() + self.method.len() + self.path.len()
    }
}

/// A message between the origin and the host of an attempt.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum EndpointMessage {
    /// To the origin: the message's body continues the function's stdout.
    Output,
    /// To the origin: the function has closed its stdout.
    OutputClosed,
    /// To the host: this many bytes of output were passed on to the client.
    OutputConsumed(u32),
    /// To the origin: requests at most this many more bytes of the request body.
    ReadBody(u32),
    /// To the host: the message's body continues the request body, or ends it if it is empty.
    Body,
}
