//! The domain names of web endpoints, and the patterns with which an admin grants them.

/// The maximum length of a name and of one of its labels (RFC 1035, section 2.3.4).
const MAX_NAME_BYTES: usize = 253;
const MAX_LABEL_BYTES: usize = 63;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDomain {
    #[error("invalid domain {0:?}; use a name such as example.org, without scheme, port or path")]
    Malformed(String),
    #[error("invalid domain {0:?}; write an internationalized name in its ASCII form (xn--...)")]
    NotAscii(String),
    #[error("invalid domain {0:?}; use a name instead of an IP address")]
    IpAddress(String),
    #[error("invalid domain {0:?}; a function needs exact names, and only grants have wildcards")]
    Wildcard(String),
}

/// Validates a domain name and returns its normal form: lower case, without a trailing dot.
pub fn normalize(text: &str) -> Result<String, InvalidDomain> {
    let name = text.trim();
    let name = name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase();
    let is_label = |label: &str| {
        (1..=MAX_LABEL_BYTES).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    let is_number = |label: &str| label.bytes().all(|byte| byte.is_ascii_digit());
    if !name.is_ascii() {
        Err(InvalidDomain::NotAscii(text.to_owned()))
    } else if name.starts_with('*') {
        Err(InvalidDomain::Wildcard(text.to_owned()))
    } else if name.len() > MAX_NAME_BYTES || !name.split('.').all(is_label) {
        Err(InvalidDomain::Malformed(text.to_owned()))
    } else if name.rsplit('.').next().is_some_and(is_number) {
        Err(InvalidDomain::IpAddress(text.to_owned()))
    } else {
        Ok(name)
    }
}

/// Validates and normalizes a grant: a name, or `*.NAME` for all names below it.
pub fn normalize_grant(text: &str) -> Result<String, InvalidDomain> {
    let normalized = match text.trim().strip_prefix("*.") {
        Some(parent) => normalize(parent).map(|parent| format!("*.{parent}")),
        None => normalize(text),
    };
    normalized.map_err(|error| match error {
        InvalidDomain::Wildcard(_) => InvalidDomain::Malformed(text.to_owned()),
        other => other,
    })
}

/// Whether a normalized grant includes a normalized name.
pub fn grant_covers(grant: &str, name: &str) -> bool {
    grant.strip_prefix('*').map_or(grant == name, |suffix| name.ends_with(suffix))
}

/// The name in a `Host` header, in normal form if it is a valid domain.
pub fn from_host(host: &str) -> String {
    let name = host.split_once(':').map_or(host, |(name, _port)| name);
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_normalized() {
        assert_eq!(normalize(" Hooks.Example.ORG. ").as_deref(), Ok("hooks.example.org"));
        assert_eq!(normalize_grant("*.Example.org.").as_deref(), Ok("*.example.org"));
        assert_eq!(from_host("Hooks.Example.org.:8443"), "hooks.example.org");
    }

    #[test]
    fn anything_but_a_name_is_rejected() {
        let large = format!("{}.org", "a".repeat(MAX_LABEL_BYTES + 1));
        let malformed = ["", ".", "a..org", "-a.org", "a.org:80", "https://a.org", "a b", &large];
        for text in malformed.into_iter().chain(["bücher.org", "10.0.0.1", "[::1]", "*", "a.*"]) {
            assert!(normalize(text).is_err() && normalize_grant(text).is_err(), "{text}");
        }
        assert!(matches!(normalize("*.a.org"), Err(InvalidDomain::Wildcard(_))));
    }

    #[test]
    fn a_wildcard_covers_only_the_names_below_it() {
        assert!(grant_covers("*.a.org", "x.a.org") && grant_covers("*.a.org", "y.x.a.org"));
        assert!(!grant_covers("*.a.org", "a.org") && !grant_covers("*.a.org", "xa.org"));
        assert!(grant_covers("a.org", "a.org") && !grant_covers("a.org", "x.a.org"));
    }
}
