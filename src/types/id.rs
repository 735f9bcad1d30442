//! Identifiers. Each has its own type, so that they cannot be confused, and a short
//! [`Display`](std::fmt::Display) form for logs and tables.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use rkyv::{Archive, Deserialize, Serialize};

/// The maximum length of a user or function name in bytes. Names become path segments and metric
/// labels.
pub const MAX_NAME_LEN: usize = 64;

/// Assigned when a node first joins, and stored on disk. It is also the node's Raft id, so it is
/// never 0.
#[derive(
    Archive,
    Serialize,
    Deserialize,
    Clone,
    Copy,
    PartialEq,
    Eq,
    Hash,
    PartialOrd,
    Ord,
    Debug,
    serde::Serialize,
    serde::Deserialize,
)]
#[rkyv(derive(PartialEq, Eq, Hash, PartialOrd, Ord, Debug))]
pub struct NodeId(pub u64);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0)
    }
}

impl FromStr for NodeId {
    type Err = IdError;

    /// Parses `n3`, `N3` or `3`.
    fn from_str(s: &str) -> Result<Self, IdError> {
        let s = s.trim();
        match s.strip_prefix(['n', 'N']).unwrap_or(s).parse::<u64>() {
            Ok(id) if id > 0 => Ok(Self(id)),
            _ => Err(IdError::Node(s.to_owned())),
        }
    }
}

/// Incremented at every start of a node, so that peers can detect a restart.
#[derive(
    Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug,
)]
#[rkyv(derive(PartialEq, Eq, Debug))]
pub struct Incarnation(pub u64);

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "i{}", self.0)
    }
}

/// Chosen at random when a cluster is created.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[rkyv(derive(PartialEq, Eq, Debug))]
pub struct ClusterId(pub u128);

impl ClusterId {
    pub fn random() -> Self {
        Self(rand::random())
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl FromStr for ClusterId {
    type Err = IdError;

    fn from_str(s: &str) -> Result<Self, IdError> {
        parse_hex128(s).map(Self).ok_or_else(|| IdError::Cluster(s.to_owned()))
    }
}

/// Identifies a call across the cluster. It is random, and does not encode where the call runs.
#[derive(
    Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug,
)]
#[rkyv(derive(PartialEq, Eq, Hash, Debug))]
pub struct CallId(pub u128);

impl CallId {
    pub fn random() -> Self {
        Self(rand::random())
    }
}

impl fmt::Display for CallId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl FromStr for CallId {
    type Err = IdError;

    fn from_str(s: &str) -> Result<Self, IdError> {
        parse_hex128(s).map(Self).ok_or_else(|| IdError::Call(s.to_owned()))
    }
}

/// Identifies one attempt at a call. Only the result of the current attempt is accepted.
#[derive(
    Archive,
    Serialize,
    Deserialize,
    Clone,
    Copy,
    Default,
    PartialEq,
    Eq,
    Hash,
    PartialOrd,
    Ord,
    Debug,
)]
#[rkyv(derive(PartialEq, Eq, Debug))]
pub struct Attempt(pub u32);

impl Attempt {
    /// The low bits count retries; the high bits hold the fencing token of a durable call's
    /// coordinator.
    const RETRY_BITS: u32 = 8;

    /// The first attempt under a coordinator with this fencing token, given the number of earlier
    /// attempts.
    pub fn first_of(fencing_token: u32, tries: u32) -> Self {
        Self(
            (fencing_token.saturating_sub(1) << Self::RETRY_BITS)
                | (tries & ((1 << Self::RETRY_BITS) - 1)),
        )
    }

    /// The number of earlier attempts.
    pub fn tries(self) -> u32 {
        self.0 & ((1 << Self::RETRY_BITS) - 1)
    }
}

/// The BLAKE3 hash of a blob, which is also its name.
#[derive(
    Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug,
)]
#[rkyv(derive(PartialEq, Eq, Hash, PartialOrd, Ord, Debug))]
pub struct BlobHash(pub [u8; 32]);

impl BlobHash {
    pub fn of(bytes: &[u8]) -> Self {
        Self(*blake3::hash(bytes).as_bytes())
    }
}

impl fmt::Display for BlobHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl FromStr for BlobHash {
    type Err = IdError;

    fn from_str(s: &str) -> Result<Self, IdError> {
        let bad = || IdError::Blob(s.to_owned());
        if s.len() != 64 || !s.is_ascii() {
            return Err(bad());
        }
        let mut out = [0; 32];
        for (byte, pair) in out.iter_mut().zip(s.as_bytes().chunks(2)) {
            let pair = std::str::from_utf8(pair).map_err(|_| bad())?;
            *byte = u8::from_str_radix(pair, 16).map_err(|_| bad())?;
        }
        Ok(Self(out))
    }
}

impl serde::Serialize for BlobHash {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(blake3::Hash::from_bytes(self.0).to_hex().as_str())
    }
}

impl<'de> serde::Deserialize<'de> for BlobHash {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text: String = serde::Deserialize::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

/// A user or function name: 1 to [`MAX_NAME_LEN`] bytes of `a-z A-Z 0-9 _ - .`, not starting with
/// a dot. Cheap to clone.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub struct Name(Arc<str>);

impl Name {
    /// Validates a name.
    pub fn new(s: &str) -> Result<Self, IdError> {
        let allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'-' | b'.');
        let fits = (1..=MAX_NAME_LEN).contains(&s.len());
        if fits && !s.starts_with('.') && s.bytes().all(allowed) {
            Ok(Self(s.into()))
        } else {
            Err(IdError::Name(s.chars().take(MAX_NAME_LEN + 1).collect()))
        }
    }

    /// Derives a function name from a file name: removes `.wasm` and replaces invalid characters.
    pub fn for_program(file: &str) -> Self {
        let stem = file.strip_suffix(".wasm").unwrap_or(file).trim_start_matches('.');
        let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.');
        let name = stem.chars().map(|c| if allowed(c) { c } else { '_' });
        let name: String = name.take(MAX_NAME_LEN).collect();
        Self(if name.is_empty() { "program".into() } else { name.into() })
    }

    /// Validates the user in `USER/…`, with a specific error if the text looks like a local path.
    pub fn parse_user_prefix(s: &str) -> Result<Self, IdError> {
        match s.split_once('/') {
            Some(("" | "." | "..", _)) => {
                Err(IdError::Path(s.chars().take(MAX_NAME_LEN).collect()))
            }
            Some((user, _)) => Self::new(user),
            None => Self::new(s),
        }
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl std::borrow::Borrow<str> for Name {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A function of a user, written `user/name`.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub struct FunctionKey {
    pub user: Name,
    pub name: Name,
}

impl FunctionKey {
    /// Validates both names.
    pub fn new(user: &str, name: &str) -> Result<Self, IdError> {
        Ok(Self { user: Name::new(user)?, name: Name::new(name)? })
    }
}

impl fmt::Display for FunctionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.user, self.name)
    }
}

impl FromStr for FunctionKey {
    type Err = IdError;

    fn from_str(s: &str) -> Result<Self, IdError> {
        let s = s.trim();
        let (_, name) = s.split_once('/').ok_or_else(|| IdError::Function(s.to_owned()))?;
        Ok(Self { user: Name::parse_user_prefix(s)?, name: Name::new(name)? })
    }
}

/// An identifier that could not be parsed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IdError {
    #[error("invalid node id `{0}`: expected a positive number, as in n3 or 3")]
    Node(String),
    #[error("invalid cluster id `{0}`: expected 32 hexadecimal digits")]
    Cluster(String),
    #[error("invalid call id `{0}`: expected the 32 hexadecimal digits that invoke printed")]
    Call(String),
    #[error("invalid blob hash `{0}`: expected 64 hexadecimal digits")]
    Blob(String),
    #[error(
        "invalid name `{0}`: expected 1 to 64 characters from a-z A-Z 0-9 _ - . with no leading \
         dot"
    )]
    Name(String),
    #[error("`{0}` is a path on this machine; cluster names start with a user, as in alice/hello")]
    Path(String),
    #[error("invalid function name `{0}`: expected USER/NAME, as in alice/hello")]
    Function(String),
}

fn parse_hex128(s: &str) -> Option<u128> {
    let s = s.trim();
    let digits = s.len() == 32 && s.bytes().all(|b| b.is_ascii_hexdigit());
    digits.then(|| u128::from_str_radix(s, 16).ok()).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_read_back_what_they_print() {
        let call = CallId::random();
        assert_eq!(call.to_string().parse(), Ok(call));
        let hash = BlobHash::of(b"x");
        assert_eq!(hash.to_string().parse(), Ok(hash));
        assert_eq!("n7".parse(), Ok(NodeId(7)));
        let key = FunctionKey::new("alice", "hello").unwrap();
        assert_eq!(key.to_string().parse(), Ok(key));
    }

    #[test]
    fn names_that_could_escape_a_path_are_rejected() {
        for bad in ["", "..", ".x", "a/b", "a b", "ä", &"x".repeat(65)] {
            assert!(Name::new(bad).is_err(), "{bad:?} was taken");
        }
        assert!("n0".parse::<NodeId>().is_err());
        assert!("+0000000000000000000000000000000".parse::<CallId>().is_err());
    }
}
