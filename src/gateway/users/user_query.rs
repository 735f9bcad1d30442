//! Parses the query strings of the user administration routes.

use std::time::Duration;

use faasm_api::query::parse_count;
use faasm_config::units::{parse_duration, parse_size};
use faasm_consensus::membership::users::MAX_LABEL_BYTES;
use faasm_instance::network::rules::NetworkRule;
use faasm_types::id::{FunctionKey, Name};
use faasm_wire::function::domain;
use faasm_wire::users::token_scope::TokenScope;
use faasm_wire::users::{UserQuotas, UserRole, UserSettings};

use crate::error::ApiError;
use crate::input::query;

const ALLOWED_PARAMETERS: &str = "role, functions, bytes, running, requests, net, domain";
const MAX_NETWORK_RULES: usize = 100;

/// A partial update of a user. Fields that are `None` stay unchanged.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct UserChange {
    pub role: Option<UserRole>,
    functions: Option<u32>,
    bytes: Option<u64>,
    running: Option<u32>,
    requests: Option<u32>,
    /// The user's network rules. `Some(None)` reverts to the cluster's setting.
    network: Option<Option<Vec<String>>>,
    domains: Option<Vec<String>>,
}

impl UserChange {
    /// Applies the changed settings to `old`. Returns `None` if the request names no setting.
    pub fn settings(&self, old: &UserSettings) -> Result<Option<UserSettings>, ApiError> {
        if self.network.is_none() && self.domains.is_none() {
            return Ok(None);
        }
        let settings = UserSettings {
            network: self.network.as_ref().unwrap_or(&old.network).clone(),
            domains: self.domains.as_ref().unwrap_or(&old.domains).clone(),
        };
        if settings.to_json().len() > UserSettings::MAX_JSON_BYTES {
            return Err(ApiError::invalid(format!(
                "the network rules and domains exceed the limit of {} bytes",
                UserSettings::MAX_JSON_BYTES
            )));
        }
        Ok(Some(settings))
    }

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
    pub scope: Option<TokenScope>,
}

pub fn parse_change(query: Option<&str>) -> Result<UserChange, ApiError> {
    let mut parsed = UserChange::default();
    for (name, value) in query::parse(query)? {
        match name.as_str() {
            "role" => {
                let role = value.parse().map_err(|reason| query::invalid_parameter(&name, reason));
                parsed.role = Some(role?);
            }
            "functions" => parsed.functions = Some(parse_count(&name, &value)?),
            "running" => parsed.running = Some(parse_count(&name, &value)?),
            "requests" => parsed.requests = Some(parse_count(&name, &value)?),
            "net" => parsed.network = Some(network(&value)?),
            "domain" => parsed.domains = Some(domains(&value)?),
            "bytes" => {
                let size = parse_size(&value);
                parsed.bytes =
                    Some(size.map_err(|reason| query::invalid_parameter(&name, reason))?);
            }
            _ => return Err(query::unknown_parameter(&name, ALLOWED_PARAMETERS)),
        }
    }
    Ok(parsed)
}

/// Parses network rules: `a.org:443,*:80`, `none` or `default`.
fn network(value: &str) -> Result<Option<Vec<String>>, ApiError> {
    match value.trim().to_ascii_lowercase().as_str() {
        "default" => return Ok(None),
        "none" => return Ok(Some(Vec::new())),
        _ => {}
    }
    let rules: Vec<String> = value.split(',').map(|rule| rule.trim().to_owned()).collect();
    if rules.len() > MAX_NETWORK_RULES {
        let reason = format!("at most {MAX_NETWORK_RULES} rules are allowed");
        return Err(query::invalid_parameter("net", reason));
    }
    NetworkRule::parse_all(&rules).map_err(|reason| query::invalid_parameter("net", reason))?;
    Ok(Some(rules))
}

/// Parses granted domains: `a.org,*.b.org` or `none`.
fn domains(value: &str) -> Result<Vec<String>, ApiError> {
    if value.trim().eq_ignore_ascii_case("none") {
        return Ok(Vec::new());
    }
    let grants: Result<_, _> = value.split(',').map(domain::normalize_grant).collect();
    grants.map_err(|reason| query::invalid_parameter("domain", reason.to_string()))
}

/// Parses the options of a new token for `user`.
pub fn parse_token_options(
    query: Option<&str>,
    user: &Name,
    is_admin: bool,
) -> Result<TokenQuery, ApiError> {
    let mut parsed = TokenQuery::default();
    let (mut is_read_only, mut functions) = (false, Vec::new());
    for (name, value) in query::parse(query)? {
        match name.as_str() {
            "label" if value.len() <= MAX_LABEL_BYTES && !value.contains(char::is_control) => {
                parsed.label = value;
            }
            "label" => {
                let reason = format!("must be printable text of at most {MAX_LABEL_BYTES} bytes");
                return Err(query::invalid_parameter("label", reason));
            }
            "expires" => {
                let lifetime = parse_duration(&value)
                    .map_err(|reason| query::invalid_parameter("expires", reason))?;
                if lifetime.is_zero() {
                    return Err(query::invalid_parameter("expires", "must be greater than zero"));
                }
                parsed.expires = Some(lifetime);
            }
            "read_only" => is_read_only |= query::parse_bool(&name, &value)?,
            "invoke" => {
                for function in value.split(',') {
                    functions.push(parse_scope_function(function.trim(), user, is_admin)?);
                }
            }
            _ => return Err(query::unknown_parameter(&name, "label, expires, read_only, invoke")),
        }
    }
    parsed.scope = match (is_read_only, functions.is_empty()) {
        (false, true) => None,
        (true, true) => Some(TokenScope::ReadOnly),
        (false, false) => Some(
            TokenScope::invoke(&functions)
                .map_err(|reason| query::invalid_parameter("invoke", reason))?,
        ),
        (true, false) => {
            return Err(query::invalid_parameter("invoke", "cannot be combined with read_only"));
        }
    };
    Ok(parsed)
}

/// Parses `USER/NAME`, or `NAME` for a function of the token's user.
fn parse_scope_function(text: &str, user: &Name, is_admin: bool) -> Result<FunctionKey, ApiError> {
    let (owner, name) = text.split_once('/').unwrap_or((user.as_str(), text));
    let key = FunctionKey::new(owner, name)?;
    if !is_admin && key.user != *user {
        let reason = format!("user {user} may invoke only its own functions, not {key}");
        return Err(query::invalid_parameter("invoke", reason));
    }
    Ok(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_token_options(query: Option<&str>) -> Result<TokenQuery, ApiError> {
        super::parse_token_options(query, &Name::new("alice").unwrap(), false)
    }

    #[test]
    fn a_token_has_at_most_one_scope() {
        let scope =
            |query| parse_token_options(Some(query)).map(|it| it.scope.unwrap().to_string());
        assert_eq!(scope("read_only").unwrap(), "read-only");
        assert_eq!(scope("invoke=g,alice/f&invoke=f").unwrap(), "invoke:alice/f,alice/g");
        for query in
            ["invoke", "invoke=", "invoke=f,", "invoke=*", "invoke=bob/f", "invoke=f&read_only"]
        {
            assert_eq!(scope(query).unwrap_err().status(), 400, "{query}");
        }
    }

    #[test]
    fn what_is_named_changes_and_the_rest_stays() {
        let old = UserQuotas { functions: 1, bytes: 2, running: 3, requests: 4 };
        let parsed = parse_change(Some("role=admin&bytes=1MiB&requests=0")).unwrap();
        assert_eq!(parsed.role, Some(UserRole::Admin));
        let expected = UserQuotas { functions: 1, bytes: 1 << 20, running: 3, requests: 0 };
        assert_eq!(parsed.quotas(old), expected);
        assert_eq!(parse_change(None).unwrap().quotas(old), old);
    }

    #[test]
    fn tokens_have_a_label_and_an_end() {
        let parsed = parse_token_options(Some("label=ci%20job&expires=30m")).unwrap();
        let expires = Some(Duration::from_secs(1800));
        assert_eq!(parsed, TokenQuery { label: "ci job".into(), expires, scope: None });
        let month = parse_token_options(Some("expires=30d")).unwrap().expires;
        assert_eq!(month, Some(Duration::from_secs(30 * 86_400)));
        assert_eq!(parse_token_options(None).unwrap(), TokenQuery::default());
    }

    #[test]
    fn rules_replace_those_before_them() {
        let network = |query| parse_change(Some(query)).unwrap().network;
        let rules = vec!["*:443".to_owned(), "[::1]:80/udp".to_owned()];
        assert_eq!(network("net=%2a%3a443,%5b::1%5d:80/udp"), Some(Some(rules)));
        assert_eq!(network("net=none"), Some(Some(Vec::new())));
        assert_eq!(network("net=default"), Some(None));
        assert_eq!(network("role=user"), None);
        let many = format!("net={}", ["a.org:1"; MAX_NETWORK_RULES + 1].join(","));
        for query in ["net=", "net=a.org", "net=*:1,", &many] {
            assert_eq!(parse_change(Some(query)).unwrap_err().status(), 400, "{query}");
        }
    }

    #[test]
    fn invalid_parameters_are_rejected() {
        for query in ["role=root", "functions=-1", "bytes=x", "requests=1.5", "name=x"] {
            assert_eq!(parse_change(Some(query)).unwrap_err().status(), 400, "{query}");
        }
        let long = format!("label={}", "x".repeat(MAX_LABEL_BYTES + 1));
        for query in ["expires=0s", "expires=x", "label=%0a", "role=user", &long] {
            assert_eq!(parse_token_options(Some(query)).unwrap_err().status(), 400, "{query}");
        }
    }
}
