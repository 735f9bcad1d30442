//! Query strings, as the command line encodes them and a node parses them.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// Every byte except the unreserved characters of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// Each function argument counts as one parameter.
pub const MAX_PARAMETERS: usize = 1024;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum QueryError {
    #[error("the request has more than {MAX_PARAMETERS} query parameters")]
    TooMany,
    #[error("invalid query string: % must be followed by two hexadecimal digits")]
    Escape,
    #[error("the query string is not valid UTF-8")]
    NotUtf8,
    #[error("unknown query parameter `{0:.40}`; allowed parameters: {1}")]
    Unknown(String, String),
    #[error("query parameter {name}: {reason}")]
    Invalid { name: String, reason: String },
}

impl QueryError {
    pub fn invalid(name: &str, reason: impl std::fmt::Display) -> Self {
        Self::Invalid { name: name.to_owned(), reason: reason.to_string() }
    }
}

/// Encodes `text` for use as a query value or a path segment.
pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// The parameters of a query string, in order, percent-decoded. `?async` has an empty value.
pub fn parse(query: Option<&str>) -> Result<Vec<(String, String)>, QueryError> {
    let mut parameters = Vec::new();
    for part in query.unwrap_or_default().split('&').filter(|part| !part.is_empty()) {
        if parameters.len() == MAX_PARAMETERS {
            return Err(QueryError::TooMany);
        }
        let (name, value) = part.split_once('=').unwrap_or((part, ""));
        parameters.push((decode(name)?, decode(value)?));
    }
    Ok(parameters)
}

/// Parses a boolean parameter, such as `?async`, `?async=true` or `?async=1`.
pub fn parse_bool(name: &str, value: &str) -> Result<bool, QueryError> {
    match value.trim().to_ascii_lowercase().as_str() {
        "" | "1" | "true" | "yes" | "on" => Ok(true),
        "0" | "false" | "no" | "off" => Ok(false),
        _ => Err(QueryError::invalid(name, "expected true or false")),
    }
}

pub fn parse_count(name: &str, value: &str) -> Result<u32, QueryError> {
    value.parse().map_err(|_| QueryError::invalid(name, format!("`{value}` is not a whole number")))
}

fn decode(text: &str) -> Result<String, QueryError> {
    // `percent_decode_str` would leave a malformed escape in the text instead of rejecting it.
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if !text.split('%').skip(1).all(is_escape) {
        return Err(QueryError::Escape);
    }
    let bytes = percent_decode_str(&text.replace('+', " ")).collect();
    String::from_utf8(bytes).map_err(|_| QueryError::NotUtf8)
}
