//! Query string parsing.

use std::fmt::Display;

use percent_encoding::percent_decode_str;

use super::error::ApiError;

/// Each function argument counts as one parameter.
pub const MAX_PARAMETERS: usize = 1024;

/// The parameters of a query string, in order, percent-decoded. `?async` has an empty value.
pub fn parse(query: Option<&str>) -> Result<Vec<(String, String)>, ApiError> {
    let mut parameters = Vec::new();
    for part in query.unwrap_or_default().split('&').filter(|part| !part.is_empty()) {
        if parameters.len() == MAX_PARAMETERS {
            let detail = format!("the request has more than {MAX_PARAMETERS} query parameters");
            return Err(ApiError::invalid(detail));
        }
        let (name, value) = part.split_once('=').unwrap_or((part, ""));
        parameters.push((decode(name)?, decode(value)?));
    }
    Ok(parameters)
}

/// Parses a query whose only allowed parameter is `name`. If it is repeated, the last value wins.
pub fn parse_single<T>(
    query: Option<&str>,
    name: &str,
    parse_value: impl Fn(&str) -> Result<T, ApiError>,
) -> Result<Option<T>, ApiError> {
    parse(query)?.into_iter().try_fold(None, |_, (key, value)| match key == name {
        true => parse_value(&value).map(Some),
        false => Err(unknown_parameter(&key, name)),
    })
}

/// Rejects any query parameter.
pub fn require_empty(query: Option<&str>) -> Result<(), ApiError> {
    parse(query)?.first().map_or(Ok(()), |(name, _)| Err(unknown_parameter(name, "none")))
}

/// Checks the `limit` parameter of a listing.
pub fn check_limit<T: PartialOrd + From<u8> + Display>(limit: T, max: T) -> Result<T, ApiError> {
    match limit >= T::from(1) && limit <= max {
        true => Ok(limit),
        false => Err(invalid_parameter("limit", format!("must be between 1 and {max}"))),
    }
}

/// The error for a parameter that the route does not accept.
pub fn unknown_parameter(name: &str, allowed: &str) -> ApiError {
    let name: String = name.chars().take(40).collect();
    ApiError::invalid(format!("unknown query parameter `{name}`; allowed parameters: {allowed}"))
}

pub fn invalid_parameter(name: &str, reason: impl Display) -> ApiError {
    ApiError::invalid(format!("query parameter {name}: {reason}"))
}

/// Parses a boolean parameter, such as `?async`, `?async=true` or `?async=1`.
pub fn parse_bool(name: &str, value: &str) -> Result<bool, ApiError> {
    match value.trim().to_ascii_lowercase().as_str() {
        "" | "1" | "true" | "yes" | "on" => Ok(true),
        "0" | "false" | "no" | "off" => Ok(false),
        _ => Err(invalid_parameter(name, "expected true or false")),
    }
}

fn decode(text: &str) -> Result<String, ApiError> {
    // `percent_decode_str` would leave a malformed escape in the text instead of rejecting it.
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if !text.split('%').skip(1).all(is_escape) {
        let detail = "invalid query string: % must be followed by two hexadecimal digits";
        return Err(ApiError::invalid(detail));
    }
    let bytes = percent_decode_str(&text.replace('+', " ")).collect();
    String::from_utf8(bytes).map_err(|_| ApiError::invalid("the query string is not valid UTF-8"))
}

#[cfg(test)]
mod tests {
    use faasm_api::query::encode;

    use super::*;

    #[test]
    fn parameters_are_decoded_in_order() {
        let read = parse(Some("async&arg=a%20b&arg=c+d%26&timeout=5s&")).unwrap();
        let pairs: Vec<_> = read.iter().map(|(n, v)| (n.as_str(), v.as_str())).collect();
        assert_eq!(pairs, [("async", ""), ("arg", "a b"), ("arg", "c d&"), ("timeout", "5s")]);
        assert_eq!(parse(None), Ok(Vec::new()));
    }

    #[test]
    fn what_is_encoded_is_decoded_again() {
        for text in ["", "plain", "a b&c=d%e+f", "ä€😀", "\n\0/?#"] {
            let query = format!("arg={}", encode(text));
            assert_eq!(parse(Some(&query)).unwrap()[0].1, text);
        }
    }

    #[test]
    fn broken_queries_are_errors() {
        for query in ["a=%", "a=%2", "a=%zz", "a=%ff", "a=%+1"] {
            assert_eq!(parse(Some(query)).unwrap_err().status(), 400, "{query}");
        }
        let many = "a&".repeat(MAX_PARAMETERS + 1);
        assert_eq!(parse(Some(&many)).unwrap_err().status(), 400);
        assert!(parse_bool("async", "maybe").is_err());
    }
}
