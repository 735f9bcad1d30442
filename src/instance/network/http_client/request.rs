//! Validates a guest's request, and derives the request that a redirect asks for (RFC 9110, 15.4).
//! This module performs no I/O.

use std::fmt;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::{Method, StatusCode, Uri};
use percent_encoding::percent_decode_str;
use url::{Host, Position, Url};

use super::error::HttpError;

/// The maximum size in bytes of a URL, of a request's headers, and of a response's head.
pub const MAX_HEAD_SIZE: usize = 64 << 10;
/// The maximum number of headers in a request or a response.
pub const MAX_HEADERS: usize = 256;
/// The most redirects that a guest may ask to follow. This is curl's default.
const MAX_REDIRECTS: u32 = 50;

/// Some services reject requests without this header.
const USER_AGENT: &str = concat!("faasm/", env!("CARGO_PKG_VERSION"));
/// Headers that decide the framing or the protocol of a connection, which later requests reuse.
const CONNECTION_HEADERS: [&str; 7] = [
    "connection",
    "content-length",
    "keep-alive",
    "proxy-connection",
    "te",
    "transfer-encoding",
    "upgrade",
];
/// The prefixes of the headers that follow a redirect to another origin. Any other header may be a
/// credential, such as `X-Api-Key`.
const CROSS_ORIGIN_PREFIXES: [&str; 8] = [
    "accept",
    "cache-control",
    "content-",
    "if-",
    "range",
    "traceparent",
    "tracestate",
    "user-agent",
];

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct HttpOrigin {
    pub is_tls: bool,
    pub host: Host,
    pub port: u16,
}

impl fmt::Display for HttpOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestBody {
    /// The whole body, which can be sent again.
    Complete(Bytes),
    /// The guest writes the body later. Its length is given if it is known.
    Streamed(Option<u64>),
}

#[derive(Debug, Clone, Copy, Default)]
pub struct RequestOptions {
    /// With 0, a redirect is returned to the guest like any other response.
    pub max_redirects: u32,
    /// Limits the whole request, including the response body.
    pub timeout: Option<Duration>,
    /// Whether to ask for gzip and decode it.
    pub decompress: bool,
}

#[derive(Debug, Clone)]
pub struct OutgoingRequest {
    pub(super) method: Method,
    /// Contains no credentials.
    pub(super) url: Url,
    pub(super) origin: HttpOrigin,
    pub(super) body: RequestBody,
    pub(super) options: RequestOptions,
    headers: HeaderMap,
}

impl OutgoingRequest {
    /// `headers` is a sequence of names and values, each followed by a NUL.
    pub fn parse(
        method: &[u8],
        url: &[u8],
        headers: &[u8],
        mut body: RequestBody,
        options: RequestOptions,
    ) -> Result<Self, HttpError> {
        let method = Method::from_bytes(method).ok().filter(|method| method != Method::CONNECT);
        let method = method
            .ok_or_else(|| HttpError::invalid("the method must be a token other than CONNECT"))?;
        if options.max_redirects > MAX_REDIRECTS {
            return Err(HttpError::Invalid(format!(
                "at most {MAX_REDIRECTS} redirects are allowed"
            )));
        }
        // The URL parser would silently remove tabs and line breaks.
        let url = std::str::from_utf8(url).ok().filter(|url| !url.contains(char::is_control));
        let url = url.ok_or_else(|| {
            HttpError::invalid("the URL must be UTF-8 without control characters or line breaks")
        })?;
        let mut url = Url::parse(url).map_err(|error| {
            HttpError::Invalid(format!("{error}; expected a URL such as https://example.org/path"))
        })?;
        let origin = origin_of(&url).map_err(HttpError::invalid)?;
        let mut headers = parse_headers(headers)?;
        if let RequestBody::Streamed(length @ None) = &mut body {
            let declared = headers.get(header::CONTENT_LENGTH);
            *length = declared.and_then(|value| value.to_str().ok()?.parse().ok());
        }
        remove_connection_headers(&mut headers);
        move_credentials(&mut url, &mut headers);
        headers.entry(header::USER_AGENT).or_insert(HeaderValue::from_static(USER_AGENT));
        headers.entry(header::ACCEPT).or_insert(HeaderValue::from_static("*/*"));
        // A range of a compressed body cannot be decoded.
        if options.decompress && !headers.contains_key(header::RANGE) {
            headers.entry(header::ACCEPT_ENCODING).or_insert(HeaderValue::from_static("gzip"));
        }
        Ok(Self { method, url, origin, body, options, headers })
    }

    /// Makes the request a child of a span, unless the guest has set its own `traceparent`.
    pub fn set_trace_context(&mut self, trace: u128, span: u64) {
        let value = HeaderValue::try_from(format!("00-{trace:032x}-{span:016x}-01"));
        self.headers.entry("traceparent").or_insert(value.expect("the value is ASCII"));
    }

    /// Whether the request may be repeated although the server may have processed it.
    pub(super) fn is_idempotent(&self) -> bool {
        self.method.is_idempotent() || self.headers.contains_key("idempotency-key")
    }

    /// Builds the message to send.
    pub(super) fn to_message<B>(&self, body: B) -> Result<http::Request<B>, HttpError> {
        let target = Uri::try_from(&self.url[Position::BeforePath..Position::AfterQuery])
            .map_err(|error| HttpError::Invalid(format!("{error} in the URL's path or query")))?;
        let host = HeaderValue::from_str(&self.url[Position::BeforeHost..Position::AfterPort])
            .map_err(|_| HttpError::invalid("invalid host name"))?;
        let mut message = http::Request::new(body);
        *message.method_mut() = self.method.clone();
        *message.uri_mut() = target;
        let headers = message.headers_mut();
        headers.insert(header::HOST, host);
        headers.extend(self.headers.clone());
        // Many servers answer 411 to a request of these methods that states no length.
        let expects_body = matches!(self.method, Method::POST | Method::PUT | Method::PATCH);
        match &self.body {
            RequestBody::Complete(bytes) if bytes.is_empty() && !expects_body => None,
            RequestBody::Complete(bytes) => {
                headers.insert(header::CONTENT_LENGTH, bytes.len().into())
            }
            RequestBody::Streamed(Some(length)) => {
                headers.insert(header::CONTENT_LENGTH, (*length).into())
            }
            RequestBody::Streamed(None) => {
                headers.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"))
            }
        };
        Ok(message)
    }

    /// Returns the request that a response redirects to, or `None` if the response is final. It is
    /// also final if a streamed body would have to be sent again.
    pub(super) fn redirected(
        &self,
        status: StatusCode,
        headers: &HeaderMap,
    ) -> Result<Option<Self>, HttpError> {
        let drops_body = match status.as_u16() {
            301 | 302 => self.method == Method::POST,
            303 => true,
            307 | 308 => false,
            _ => return Ok(None),
        };
        let can_follow = self.options.max_redirects > 0
            && (drops_body || matches!(self.body, RequestBody::Complete(_)));
        let Some(location) = headers.get(header::LOCATION).filter(|_| can_follow) else {
            return Ok(None);
        };
        let failed = |reason: &dyn fmt::Display| HttpError::Redirect {
            server: self.origin.to_string(),
            reason: format!("invalid Location: {reason}"),
        };
        let location = String::from_utf8_lossy(location.as_bytes());
        let url = self.url.join(&location).map_err(|error| failed(&error))?;
        let origin = origin_of(&url).map_err(|reason| failed(&reason))?;
        let mut next = Self { url, origin, ..self.clone() };
        if next.origin != self.origin {
            let is_safe = |name: &str| CROSS_ORIGIN_PREFIXES.iter().any(|it| name.starts_with(it));
            retain_headers(&mut next.headers, is_safe);
        }
        if drops_body {
            next.body = RequestBody::Complete(Bytes::new());
            retain_headers(&mut next.headers, |name| {
                !name.starts_with("content-") && name != "expect"
            });
            if next.method != Method::HEAD {
                next.method = Method::GET;
            }
        }
        move_credentials(&mut next.url, &mut next.headers);
        Ok(Some(next))
    }
}

fn origin_of(url: &Url) -> Result<HttpOrigin, &'static str> {
    let is_tls = match url.scheme() {
        "http" => false,
        "https" => true,
        _ => return Err("the URL must start with http:// or https://"),
    };
    match (url.host(), url.port_or_known_default()) {
        (Some(host), Some(port @ 1..)) => Ok(HttpOrigin { is_tls, host: host.to_owned(), port }),
        _ => Err("the URL needs a host, and a port from 1 to 65535"),
    }
}

fn parse_headers(encoded: &[u8]) -> Result<HeaderMap, HttpError> {
    let mut headers = HeaderMap::new();
    let mut fields = encoded.split_inclusive(|byte| *byte == 0).map(|it| it.strip_suffix(&[0]));
    while let Some(name) = fields.next() {
        let (Some(name), Some(Some(value))) = (name, fields.next()) else {
            return Err(HttpError::invalid("a header has no value"));
        };
        if headers.len() == MAX_HEADERS {
            return Err(HttpError::Invalid(format!("at most {MAX_HEADERS} headers are allowed")));
        }
        let name = HeaderName::from_bytes(name).map_err(|_| {
            HttpError::Invalid(format!("the name of header {} is not a token", headers.len() + 1))
        })?;
        let Ok(value) = HeaderValue::from_bytes(value) else {
            let reason = format!("the header {name} contains a line break or a control character");
            return Err(HttpError::Invalid(reason));
        };
        headers.append(name, value);
    }
    match headers.get_all(header::HOST).iter().count() {
        0 | 1 => Ok(headers),
        _ => Err(HttpError::invalid("there is more than one Host header")),
    }
}

/// Removes what only the client may decide. A guest may still ask to close the connection.
fn remove_connection_headers(headers: &mut HeaderMap) {
    let is_close = |value: &HeaderValue| value.as_bytes().eq_ignore_ascii_case(b"close");
    let closes = headers.get(header::CONNECTION).is_some_and(is_close);
    retain_headers(headers, |name| !CONNECTION_HEADERS.contains(&name));
    if closes {
        headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
}

fn retain_headers(headers: &mut HeaderMap, keep: impl Fn(&str) -> bool) {
    let removed: Vec<_> = headers.keys().filter(|name| !keep(name.as_str())).cloned().collect();
    for name in removed {
        headers.remove(name);
    }
}

/// Turns `user:password@` into Basic authentication, unless there is an `Authorization` header.
fn move_credentials(url: &mut Url, headers: &mut HeaderMap) {
    if url.username().is_empty() && url.password().is_none() {
        return;
    }
    let pair = format!("{}:{}", url.username(), url.password().unwrap_or(""));
    let encoded = STANDARD.encode(percent_decode_str(&pair).collect::<Vec<u8>>());
    let value = HeaderValue::try_from(format!("Basic {encoded}")).expect("Base64 is ASCII");
    headers.entry(header::AUTHORIZATION).or_insert(value);
    url.set_password(None).and(url.set_username("")).expect("an HTTP URL has a host");
}
