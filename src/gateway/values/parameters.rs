//! Parses the paths and query strings of the state routes.

use axum::extract::FromRequestParts;
use faasm_config::units::parse_size;
use faasm_types::id::Name;
use faasm_wire::state::shards::{MAX_KEY, StateKey};
use faasm_wire::state::{MAX_LISTED, MAX_VALUE};
use http::request::Parts;

use crate::admission::access::RequestPrincipal;
use crate::error::ApiError;
use crate::input::extract::{id_param, path_param};
use crate::input::query;

/// The `{user}/{*key}` of a value that the caller may access.
#[derive(Debug)]
pub struct ValuePath(pub StateKey);

/// A `{user}` whose resources the caller may access.
#[derive(Debug)]
pub struct ValuesPath(pub Name);

impl<S: Send + Sync> FromRequestParts<S> for ValuesPath {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let user = Name::new(&id_param(parts, "user").await?)?;
        RequestPrincipal::from_request_parts(parts, state).await?.authorize(&user)?;
        Ok(Self(user))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for ValuePath {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let ValuesPath(user) = ValuesPath::from_request_parts(parts, state).await?;
        let key = StateKey { user: user.to_string(), key: path_param(parts, "key").await? };
        match key.is_valid() {
            true => Ok(Self(key)),
            false => Err(ApiError::invalid(format!(
                "a key must have 1 to {MAX_KEY} bytes and no NUL byte; this key has length {}",
                key.key.len()
            ))),
        }
    }
}

/// The query of a PUT. By default, it replaces the whole value.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct WriteQuery {
    pub offset: Option<u64>,
    pub append: bool,
}

pub fn parse_write(query: Option<&str>) -> Result<WriteQuery, ApiError> {
    let mut write = WriteQuery::default();
    for (name, value) in query::parse(query)? {
        match name.as_str() {
            "offset" => write.offset = Some(parse_offset(&value)?),
            "append" => write.append = query::parse_bool(&name, &value)?,
            _ => return Err(query::unknown_parameter(&name, "offset, append")),
        }
    }
    if write.append && write.offset.is_some() {
        return Err(query::invalid_parameter("append", "cannot be combined with offset"));
    }
    Ok(write)
}

fn parse_offset(value: &str) -> Result<u64, ApiError> {
    let offset = parse_size(value).ok().filter(|offset| *offset < MAX_VALUE);
    let reason = format!("must be between 0 and {}", MAX_VALUE - 1);
    offset.ok_or_else(|| query::invalid_parameter("offset", reason))
}

/// The query of `GET /v1/state/{user}`.
#[derive(Debug, PartialEq, Eq)]
pub struct ValuesFilter {
    pub prefix: String,
    /// The pagination cursor: only later keys are listed.
    pub after: Option<String>,
    /// Defaults to the maximum page size.
    pub limit: u32,
}

pub fn parse_filter(query: Option<&str>) -> Result<ValuesFilter, ApiError> {
    let mut filter = ValuesFilter { prefix: String::new(), after: None, limit: MAX_LISTED };
    for (name, value) in query::parse(query)? {
        match name.as_str() {
            "prefix" | "after" if value.len() > MAX_KEY => {
                let reason = format!("must be at most {MAX_KEY} bytes long");
                return Err(query::invalid_parameter(&name, reason));
            }
            "prefix" => filter.prefix = value,
            "after" => filter.after = Some(value).filter(|after| !after.is_empty()),
            "limit" => filter.limit = value.parse().unwrap_or(0),
            _ => return Err(query::unknown_parameter(&name, "prefix, after, limit")),
        }
    }
    query::check_limit(filter.limit, MAX_LISTED)?;
    Ok(filter)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_are_parsed_and_validated() {
        assert_eq!(parse_write(None), Ok(WriteQuery::default()));
        assert_eq!(parse_write(Some("offset=4096")).unwrap().offset, Some(4096));
        assert!(parse_write(Some("append")).unwrap().append);
        let all = ValuesFilter { prefix: String::new(), after: None, limit: MAX_LISTED };
        assert_eq!(parse_filter(None), Ok(all));
        let some = ValuesFilter { prefix: "a/".into(), after: Some("a/b".into()), limit: 5 };
        assert_eq!(parse_filter(Some("prefix=a%2F&after=a%2fb&limit=5")), Ok(some));
        let far = format!("offset={MAX_VALUE}");
        for query in
            ["offset=", "offset=-1", "offset=x", "off=1", "info=1", "append&offset=0", &far]
        {
            assert_eq!(parse_write(Some(query)).unwrap_err().status(), 400, "{query}");
        }
        let long = format!("prefix={}", "x".repeat(MAX_KEY + 1));
        for query in ["limit=0", "limit=1001", "limit=x", "user=bob", &long] {
            assert_eq!(parse_filter(Some(query)).unwrap_err().status(), 400, "{query}");
        }
    }
}
