//! Paths of files in a cluster, written as `USER/PATH` on the command line.

use std::fmt;
use std::str::FromStr;

use faasm_api::query::encode;
use faasm_types::id::Name;

/// A user's file or directory. An empty path is the user's root directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileName {
    pub user: Name,
    /// The path without a leading slash.
    pub path: String,
}

impl FromStr for FileName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (_, path) = text.split_once('/').unwrap_or((text, ""));
        let user = Name::parse_user_prefix(text)
            .map_err(|error| format!("{error}; expected USER/PATH"))?;
        Ok(Self { user, path: path.trim_start_matches('/').to_owned() })
    }
}

impl fmt::Display for FileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.user, self.path)
    }
}

impl FileName {
    pub(super) fn url(&self) -> String {
        match self.path.is_empty() {
            true => format!("/v1/files/{}", self.user),
            false => format!("/v1/files/{}/{}", self.user, encode(&self.path)),
        }
    }

    /// Returns the last path component, or the user name for the root directory.
    pub fn name(&self) -> &str {
        let name = self.path.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
        if name.is_empty() { self.user.as_str() } else { name }
    }

    /// Whether the path can only refer to a directory.
    pub fn is_directory(&self) -> bool {
        self.path.is_empty() || self.path.ends_with('/')
    }

    /// Returns the path with a trailing slash.
    pub fn as_directory(&self) -> Self {
        let slash = if self.is_directory() { "" } else { "/" };
        Self { user: self.user.clone(), path: format!("{}{slash}", self.path) }
    }

    pub fn join(&self, path: &str) -> Self {
        let Self { user, path: parent } = self.as_directory();
        Self { user, path: format!("{parent}{path}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_converted_to_urls() {
        let of = |text: &str| text.parse::<FileName>().unwrap();
        for (text, url, name) in [
            ("alice", "/v1/files/alice", "alice"),
            ("alice/", "/v1/files/alice", "alice"),
            ("alice/a b/c", "/v1/files/alice/a%20b%2Fc", "c"),
            ("alice//a/", "/v1/files/alice/a%2F", "a"),
        ] {
            assert_eq!((of(text).url().as_str(), of(text).name()), (url, name), "{text}");
        }
        assert_eq!(of("alice").join("x").to_string(), "alice/x");
        assert_eq!(of("alice/a").join("x/y").to_string(), "alice/a/x/y");
        assert!(of("alice/a/").is_directory() && !of("alice/a").is_directory());
        for invalid in ["", "/a", "a b/c", "./a"] {
            assert!(invalid.parse::<FileName>().is_err(), "{invalid}");
        }
    }
}
