//! Parses the query strings of the user administration routes.

use std::time::Duration;

use super::error::ApiError;
use crate::config::units::{parse_duration, parse_size};
use crate::consensus::membership::users::MAX_LABEL;
use crate::gateway::query;
use crate::instance::network::rules::NetworkRule;
use crate::wire::users::{UserQuotas, UserRole, UserSettings};

const ALLOWED: &str = "role, functions, bytes, running, requests, net";
const MAX_RULES: usize = 100;

/// A partial update of a user. Fields that are `None` stay unchanged.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct UserChange {
    pub role: Option<UserRole>,
    functions: Option<u32>,
    bytes: Option<u64>,
    running: Option<u32>,
    requests: Option<u32>,
    /// The user's network rules. `Some(None)` reverts to the cluster's setting.
    pub network: Option<Option<Vec<String>>>,
}

impl UserChange {
    /// Applies the changed quotas to `old`.
    pub fn quotas(&self, old: UserQuotas) -> UserQuotas {
        UserQuotas {
            functions: self.functions.unwrap_or(old.functions),
            bytes: self.bytes.unwrap_or(old.bytes),
            running: self.running.unwrap_or(old.running),
            requests: self.requests.unwrap_or(old.requests),
        }
    }
}

/// The options of a new token.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct TokenQuery {
    pub label: String,
    /// The token's lifetime; `None` if it never expires.
    pub expires: Option<Duration>,
}

pub fn changed(query: Option<&str>) -> Result<UserChange, ApiError> {
    let mut asked = UserChange::default();
    for (name, value) in query::parse(query)? {
        match name.as_str() {
            "role" => asked.role = Some(value.parse().map_err(|why| query::bad("role", why))?),
            "functions" => asked.functions = Some(count(&name, &value)?),
            "running" => asked.running = Some(count(&name, &value)?),
            "requests" => asked.requests = Some(count(&name, &value)?),
            "net" => asked.network = Some(network(&value)?),
            "bytes" => {
                asked.bytes = Some(parse_size(&value).map_err(|why| query::bad("bytes", why))?);
            }
            _ => return Err(query::unknown(&name, ALLOWED)),
        }
    }
    Ok(asked)
}

/// Parses network rules: `a.org:443,*:80`, `none` or `default`.
fn network(value: &str) -> Result<Option<Vec<String>>, ApiError> {
    match value.trim().to_ascii_lowercase().as_str() {
        "default" => return Ok(None),
        "none" => return Ok(Some(Vec::new())),
        _ => {}
    }
    let rules: Vec<String> = value.split(',').map(|rule| rule.trim().to_owned()).collect();
    if rules.len() > MAX_RULES {
        return Err(query::bad("net", format!("at most {MAX_RULES} rules are allowed")));
    }
    NetworkRule::parse_all(&rules).map_err(|why| query::bad("net", why))?;
    let settings = UserSettings { network: Some(rules) };
    match settings.to_json().len() > UserSettings::MAX {
        true => Err(query::bad(
            "net",
            format!("the rules exceed the limit of {} bytes", UserSettings::MAX),
        )),
        false => Ok(settings.network),
    }
}

pub fn token(query: Option<&str>) -> Result<TokenQuery, ApiError> {
    let mut asked = TokenQuery::default();
    for (name, value) in query::parse(query)? {
        match name.as_str() {
            "label" if value.len() <= MAX_LABEL && !value.contains(char::is_control) => {
                asked.label = value;
            }
            "label" => {
                let why = format!("must be printable text of at most {MAX_LABEL} bytes");
                return Err(query::bad("label", why));
            }
            "expires" => {
                let after = parse_duration(&value).map_err(|why| query::bad("expires", why))?;
                if after.is_zero() {
                    return Err(query::bad("expires", "must be greater than zero"));
                }
                asked.expires = Some(after);
            }
            _ => return Err(query::unknown(&name, "label, expires")),
        }
    }
    Ok(asked)
}

fn count(name: &str, value: &str) -> Result<u32, ApiError> {
    value.parse().map_err(|_| query::bad(name, format!("`{value}` is not a whole number")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_named_changes_and_the_rest_stays() {
        let old = UserQuotas { functions: 1, bytes: 2, running: 3, requests: 4 };
        let asked = changed(Some("role=admin&bytes=1MiB&requests=0")).unwrap();
        assert_eq!(asked.role, Some(UserRole::Admin));
        let expected = UserQuotas { functions: 1, bytes: 1 << 20, running: 3, requests: 0 };
        assert_eq!(asked.quotas(old), expected);
        assert_eq!(changed(None).unwrap().quotas(old), old);
    }

    #[test]
    fn tokens_have_a_label_and_an_end() {
        let asked = token(Some("label=ci%20job&expires=30m")).unwrap();
        let expires = Some(Duration::from_secs(1800));
        assert_eq!(asked, TokenQuery { label: "ci job".into(), expires });
        let month = token(Some("expires=30d")).unwrap().expires;
        assert_eq!(month, Some(Duration::from_secs(30 * 86_400)));
        assert_eq!(token(None).unwrap(), TokenQuery::default());
    }

    #[test]
    fn rules_replace_those_before_them() {
        let network = |query| changed(Some(query)).unwrap().network;
        let rules = vec!["*:443".to_owned(), "[::1]:80/udp".to_owned()];
        assert_eq!(network("net=%2a%3a443,%5b::1%5d:80/udp"), Some(Some(rules)));
        assert_eq!(network("net=none"), Some(Some(Vec::new())));
        assert_eq!(network("net=default"), Some(None));
        assert_eq!(network("role=user"), None);
        let many = format!("net={}", ["a.org:1"; MAX_RULES + 1].join(","));
        for query in ["net=", "net=a.org", "net=*:1,", &many] {
            assert_eq!(changed(Some(query)).unwrap_err().status(), 400, "{query}");
        }
    }

    #[test]
    fn what_is_wrong_is_refused() {
        for query in ["role=root", "functions=-1", "bytes=x", "requests=1.5", "name=x"] {
            assert_eq!(changed(Some(query)).unwrap_err().status(), 400, "{query}");
        }
        let long = format!("label={}", "x".repeat(MAX_LABEL + 1));
        for query in ["expires=0s", "expires=x", "label=%0a", "role=user", &long] {
            assert_eq!(token(Some(query)).unwrap_err().status(), 400, "{query}");
        }
    }
}
