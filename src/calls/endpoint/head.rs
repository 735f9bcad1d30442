//! Parses the head of a CGI response (RFC 3875, section 6). The head is never forwarded as text, so
//! nothing that a function prints can change the framing of the HTTP response.

use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::status::StatusCode;

/// Headers that concern one connection (RFC 9110, section 7.6.1). They pass in neither direction.
pub const HOP_BY_HOP_HEADERS: [&str; 9] = [
    "connection",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// How much of an invalid line an error quotes, in bytes.
const MAX_QUOTED_BYTES: usize = 60;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HeadError {
    #[error("the line \"{0}\" is not a valid header")]
    InvalidLine(String),
    #[error("the line \"{0}\" does not have a status from 200 to 599, or repeats the status")]
    InvalidStatus(String),
    #[error("the line \"{0}\" does not have a length, or contradicts an earlier one")]
    InvalidLength(String),
    #[error("it starts with an empty line")]
    Empty,
    #[error("its headers are larger than {0} bytes")]
    TooLarge(usize),
}

/// The status and the end-to-end headers of a response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResponseHead {
    pub status: StatusCode,
    /// Without `Content-Length`.
    pub headers: HeaderMap,
    /// The length of the body, if it is known.
    pub content_length: Option<u64>,
}

impl ResponseHead {
    /// Parses header lines, which end with LF or CRLF.
    pub(super) fn parse(text: &[u8]) -> Result<Self, HeadError> {
        let (mut status, mut content_length, mut headers) = (None, None, HeaderMap::new());
        let mut connection_options = Vec::new();
        let lines = text.split(|byte| *byte == b'\n');
        let lines = lines.map(|line| line.strip_suffix(b"\r").unwrap_or(line));
        let mut lines = lines.filter(|line| !line.is_empty()).peekable();
        lines.peek().ok_or(HeadError::Empty)?;
        for line in lines {
            let invalid = || HeadError::InvalidLine(quote(line));
            let (name, value) = parse_line(line).ok_or_else(invalid)?;
            match name.as_str() {
                "status" => {
                    let parsed = parse_status(value.as_bytes()).filter(|_| status.is_none());
                    status = Some(parsed.ok_or_else(|| HeadError::InvalidStatus(quote(line)))?);
                }
                "content-length" => {
                    let agrees = |len: &u64| content_length.is_none_or(|known| known == *len);
                    let parsed = parse_length(value.as_bytes()).filter(agrees);
                    content_length =
                        Some(parsed.ok_or_else(|| HeadError::InvalidLength(quote(line)))?);
                }
                "connection" => connection_options.push(value),
                other if HOP_BY_HOP_HEADERS.contains(&other) => {}
                _ => _ = headers.try_append(name, value).map_err(|_| invalid())?,
            }
        }
        let options = connection_options.iter().filter_map(|value| value.to_str().ok());
        for name in options.flat_map(|list| list.split(',')) {
            headers.remove(name.trim());
        }
        let status = status.unwrap_or(match headers.contains_key(header::LOCATION) {
            true => StatusCode::FOUND,
            false => StatusCode::OK,
        });
        Ok(Self { status, headers, content_length })
    }

    /// Whether HTTP allows a body with this status.
    pub fn allows_body(&self) -> bool {
        !matches!(self.status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED)
    }
}

fn parse_line(line: &[u8]) -> Option<(HeaderName, HeaderValue)> {
    let colon = memchr::memchr(b':', line)?;
    let name = HeaderName::from_bytes(&line[..colon]).ok()?;
    Some((name, HeaderValue::from_bytes(line[colon + 1..].trim_ascii()).ok()?))
}

/// Parses `404` or `404 Not Found`. HTTP/2 has no reason phrase, so it is ignored.
fn parse_status(value: &[u8]) -> Option<StatusCode> {
    let digits = value.split(u8::is_ascii_whitespace).next()?;
    StatusCode::from_bytes(digits).ok().filter(|status| (200..600).contains(&status.as_u16()))
}

fn parse_length(value: &[u8]) -> Option<u64> {
    let digits =
        std::str::from_utf8(value).ok().filter(|_| value.iter().all(u8::is_ascii_digit))?;
    digits.parse::<i64>().ok().map(i64::unsigned_abs)
}

fn quote(line: &[u8]) -> String {
    line[..line.len().min(MAX_QUOTED_BYTES)].escape_ascii().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<ResponseHead, HeadError> {
        ResponseHead::parse(text.as_bytes())
    }

    #[test]
    fn the_status_defaults_to_200_or_to_302_with_a_location() {
        for (text, status) in [
            ("Content-Type: text/plain\n\n", 200),
            ("Location: /next\r\n\r\n", 302),
            ("Location: /new\nstatus:201 Created\n\n", 201),
        ] {
            assert_eq!(parse(text).unwrap().status, status, "{text}");
        }
    }

    #[test]
    fn repeated_headers_are_kept_and_hop_by_hop_headers_are_dropped() {
        let text = "Set-Cookie: a=1\nX-Hop: 1\nConnection: close, x-hop\nSet-Cookie: b=2\n\
                    Transfer-Encoding: chunked\nContent-Length: 7\n\n";
        let head = parse(text).unwrap();
        let headers: Vec<_> =
            head.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())).collect();
        assert_eq!(headers, [("set-cookie", &b"a=1"[..]), ("set-cookie", &b"b=2"[..])]);
        assert_eq!(head.content_length, Some(7));
    }

    #[test]
    fn ambiguous_heads_are_rejected() {
        for text in [
            "\r\n",
            "hello\n\n",
            "A: 1\rB: 2\n\n",
            "A: 1\n folded: 2\n\n",
            "A : 1\n\n",
            "A: \0\n\n",
            "Status: 101\n\n",
            "Status: 2000\n\n",
            "Status: 200\nStatus: 404\n\n",
            "Content-Length: +1\n\n",
            "Content-Length: 1\nContent-Length: 2\n\n",
            "Content-Length: 18446744073709551615\n\n",
        ] {
            assert!(parse(text).is_err(), "{text:?}");
        }
    }
}
