//! The scope of a token, which narrows the rights of the token's user and never extends them.

use std::collections::BTreeSet;
use std::fmt;

use faasm_types::id::FunctionKey;
use serde::{Deserialize, Serialize};

/// Maximum number of functions in a scope, because a scope is part of a Raft log entry.
pub const MAX_SCOPE_FUNCTIONS: usize = 64;

/// What a token is limited to. A token without a scope has all the rights of its user.
///
/// Unknown fields are rejected, because ignoring a restriction would grant too much.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum TokenScope {
    /// Requests that change nothing and run no function.
    ReadOnly,
    /// Invoking these functions, each given as `user/name`, and reading their calls.
    Invoke(BTreeSet<String>),
}

#[derive(Debug, thiserror::Error)]
pub enum InvalidScope {
    #[error("invalid token scope: {0}")]
    Malformed(#[from] serde_json::Error),
    #[error("a token must be limited to between 1 and {MAX_SCOPE_FUNCTIONS} functions, not {0}")]
    FunctionCount(usize),
}

impl TokenScope {
    /// The scope that permits invoking these functions, which need not exist yet.
    pub fn invoke(functions: &[FunctionKey]) -> Result<Self, InvalidScope> {
        Self::Invoke(functions.iter().map(FunctionKey::to_string).collect()).validated()
    }

    /// The stored form. It is JSON so that later versions can add kinds of scope.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a scope contains only strings")
    }

    /// Parses the stored form.
    pub fn from_json(text: &str) -> Result<Self, InvalidScope> {
        serde_json::from_str::<Self>(text)?.validated()
    }

    fn validated(self) -> Result<Self, InvalidScope> {
        match &self {
            Self::Invoke(functions) if !(1..=MAX_SCOPE_FUNCTIONS).contains(&functions.len()) => {
                Err(InvalidScope::FunctionCount(functions.len()))
            }
            _ => Ok(self),
        }
    }
}

impl fmt::Display for TokenScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ReadOnly => f.write_str("read-only"),
            Self::Invoke(functions) => {
                let names: Vec<&str> = functions.iter().map(String::as_str).collect();
                write!(f, "invoke:{}", names.join(","))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_is_stable() {
        let invoke = TokenScope::invoke(&["a/g".parse().unwrap(), "a/f".parse().unwrap()]).unwrap();
        for (scope, json) in
            [(TokenScope::ReadOnly, r#""read-only""#), (invoke, r#"{"invoke":["a/f","a/g"]}"#)]
        {
            assert_eq!(scope.to_json(), json);
            assert_eq!(TokenScope::from_json(json).unwrap(), scope);
        }
    }

    #[test]
    fn unknown_empty_and_oversized_scopes_are_rejected() {
        for json in [r#""write""#, r#"{"invoke":[]}"#, r#"{"invoke":["a/f"],"from":"x"}"#, "null"] {
            assert!(TokenScope::from_json(json).is_err(), "{json}");
        }
        let many: Vec<FunctionKey> =
            (0..=MAX_SCOPE_FUNCTIONS).map(|n| format!("a/f{n}").parse().unwrap()).collect();
        assert!(TokenScope::invoke(&many).is_err() && TokenScope::invoke(&many[1..]).is_ok());
    }
}
