//! Query string parsing.

use std::fmt::Display;
use std::str::FromStr;

use faasm_api::query::QueryError;
pub use faasm_api::query::{parse, parse_bool};

use crate::error::ApiError;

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

pub fn parse_value<T: FromStr<Err: Display>>(name: &str, value: &str) -> Result<T, ApiError> {
    value.parse().map_err(|reason| invalid_parameter(name, reason))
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
    QueryError::Unknown(name.to_owned(), allowed.to_owned()).into()
}

pub fn invalid_parameter(name: &str, reason: impl Display) -> ApiError {
    QueryError::invalid(name, reason).into()
}

#[cfg(test)]
mod tests {
    use faasm_api::query::{MAX_PARAMETERS, encode};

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
            assert_eq!(ApiError::from(parse(Some(query)).unwrap_err()).status(), 400, "{query}");
        }
        let many = "a&".repeat(MAX_PARAMETERS + 1);
        assert_eq!(ApiError::from(parse(Some(&many)).unwrap_err()).status(), 400);
        assert!(parse_bool("async", "maybe").is_err());
    }
}
