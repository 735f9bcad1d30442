//! The CGI variables of a request (RFC 3875, section 4.1).

use std::io::Write;

use faasm_calls::endpoint::HOP_BY_HOP_HEADERS;
use faasm_types::id::Name;
use faasm_wire::calls::endpoint::EndpointRequest;
use http::header::{self, HeaderMap};
use http::request::Parts;
use http::{Uri, Version};
use percent_encoding::{CONTROLS, utf8_percent_encode};

use super::body::BodyLength;
use super::proxy::RequestOrigin;
use super::target::RequestTarget;
use crate::state::WebListener;

const SERVER_SOFTWARE: &str = concat!("faasm/", env!("CARGO_PKG_VERSION"));
/// Records and spans truncate the method and the path to these numbers of characters.
const MAX_RECORDED_METHOD: usize = 32;
const MAX_RECORDED_PATH: usize = 256;
/// Enough for the variables of a request from a browser, in bytes.
const TYPICAL_SIZE: usize = 1024;

pub struct CgiRequest<'a> {
    pub head: &'a Parts,
    pub target: &'a RequestTarget,
    /// The authenticated user, unless the endpoint is public.
    pub caller: Option<&'a Name>,
    pub origin: RequestOrigin,
    pub listener: WebListener,
}

/// Variables in the format of [`EndpointRequest::variables`].
struct VariableBlock(Vec<u8>);

impl VariableBlock {
    fn set(&mut self, name: &str, value: impl AsRef<[u8]>) {
        for part in [name.as_bytes(), &b"="[..], value.as_ref(), &b"\0"[..]] {
            self.0.extend_from_slice(part);
        }
    }

    fn set_formatted(&mut self, name: &str, value: impl std::fmt::Display) {
        write!(self.0, "{name}={value}\0").expect("writing to a vector cannot fail");
    }

    /// Adds a variable for each header. The values of a repeated header are joined.
    fn set_headers(&mut self, headers: &HeaderMap) {
        for name in headers.keys().filter(|name| is_passed_on(name.as_str())) {
            if *name != header::CONTENT_TYPE {
                self.0.extend_from_slice(b"HTTP_");
            }
            let convert = |byte: u8| if byte == b'-' { b'_' } else { byte.to_ascii_uppercase() };
            self.0.extend(name.as_str().bytes().map(convert));
            // HTTP/2 clients send each cookie as a header of its own.
            let separator = if *name == header::COOKIE { "; " } else { ", " };
            for (index, value) in headers.get_all(name).iter().enumerate() {
                self.0.extend_from_slice(if index == 0 { "=" } else { separator }.as_bytes());
                self.0.extend_from_slice(value.as_bytes());
            }
            self.0.push(0);
        }
    }
}

/// Whether a header becomes a variable. `X_User` would get the variable of `X-User`, which a proxy
/// may have vouched for. `Proxy` would become `HTTP_PROXY`, which HTTP clients obey.
fn is_passed_on(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        && !matches!(name, "proxy" | "content-length" | "expect")
        && !HOP_BY_HOP_HEADERS.contains(&name)
}

impl CgiRequest<'_> {
    pub fn to_endpoint_request(&self, length: BodyLength, has_more_body: bool) -> EndpointRequest {
        let mut variables = VariableBlock(Vec::with_capacity(TYPICAL_SIZE));
        self.set_request(&mut variables);
        self.set_connection(&mut variables);
        variables.set_headers(&self.head.headers);
        match length {
            BodyLength::Exact(0) if !self.head.headers.contains_key(header::CONTENT_LENGTH) => {}
            BodyLength::Exact(len) => variables.set_formatted("CONTENT_LENGTH", len),
            // Without a length, Go's and Python's CGI libraries would silently read no body.
            BodyLength::AtMost(len) => {
                variables.set_formatted("CONTENT_LENGTH", len);
                variables.set("HTTP_TRANSFER_ENCODING", "chunked");
            }
        }
        EndpointRequest {
            method: self.head.method.as_str().chars().take(MAX_RECORDED_METHOD).collect(),
            path: recorded_path(&self.head.uri),
            variables: variables.0,
            has_more_body,
        }
    }

    fn set_request(&self, variables: &mut VariableBlock) {
        let Parts { method, uri, version, .. } = self.head;
        variables.set("GATEWAY_INTERFACE", "CGI/1.1");
        variables.set("SERVER_SOFTWARE", SERVER_SOFTWARE);
        let protocol = match *version {
            Version::HTTP_10 => "HTTP/1.0",
            Version::HTTP_2 => "HTTP/2.0",
            _ => "HTTP/1.1",
        };
        variables.set("SERVER_PROTOCOL", protocol);
        variables.set("REQUEST_METHOD", method.as_str());
        match uri.query() {
            Some(query) => {
                variables.set_formatted("REQUEST_URI", format_args!("{}?{query}", uri.path()));
            }
            None => variables.set("REQUEST_URI", uri.path()),
        }
        match self.target.is_by_path {
            true => variables.set_formatted("SCRIPT_NAME", format_args!("/{}", self.target.key)),
            false => variables.set("SCRIPT_NAME", ""),
        }
        variables.set("PATH_INFO", &self.target.path_info);
        variables.set("QUERY_STRING", uri.query().unwrap_or(""));
        if let Some(caller) = self.caller {
            variables.set("AUTH_TYPE", "Bearer");
            variables.set("REMOTE_USER", caller.as_str());
        }
    }

    fn set_connection(&self, variables: &mut VariableBlock) {
        let (address, is_tls) = (self.listener.address, self.origin.is_tls);
        variables.set("REQUEST_SCHEME", if is_tls { "https" } else { "http" });
        if is_tls {
            variables.set("HTTPS", "on");
        }
        let port = match &self.origin.authority {
            Some(authority) => {
                variables.set("SERVER_NAME", authority.host());
                authority.port_u16().unwrap_or(self.origin.default_port())
            }
            None => {
                variables.set_formatted("SERVER_NAME", address.ip());
                address.port()
            }
        };
        variables.set_formatted("SERVER_PORT", port);
        let client = self.origin.client.ip().to_canonical().to_string();
        variables.set("REMOTE_ADDR", &client);
        variables.set("REMOTE_HOST", &client);
        variables.set_formatted("REMOTE_PORT", self.origin.client.port());
    }
}

/// The path in printable ASCII, because terminals and pages show it.
fn recorded_path(uri: &Uri) -> String {
    let mut path: String = utf8_percent_encode(uri.path(), CONTROLS).collect();
    path.truncate(MAX_RECORDED_PATH);
    path
}
