//! Protocol versions. One number covers the messages between nodes, the Raft commands and the
//! formats on disk. docs/internals/protocol.md explains how to change any of them.

use std::fmt;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, LazyLock};

use rkyv::{Archive, Deserialize, Serialize};

/// The oldest protocol version that this build supports.
pub const PROTOCOL_MIN: u16 = 12;
/// The newest protocol version that this build supports.
pub const PROTOCOL_MAX: u16 = 14;
/// The first version that supports rolling upgrades. It also reads the data of all earlier builds.
pub const BASELINE: u16 = 12;
/// The version that release 0.4 introduces.
pub const PROTOCOL_0_4: u16 = 13;
/// The version that release 0.5 introduces.
pub const PROTOCOL_0_5: u16 = 14;

/// Makes a debug build claim another range, such as `12-13`, so that tests can rehearse an upgrade.
const RANGE_VARIABLE: &str = "FAASM_TEST_PROTOCOL";

/// An inclusive range of protocol versions.
#[derive(
    Archive,
    Serialize,
    Deserialize,
    serde::Serialize,
    serde::Deserialize,
    schemars::JsonSchema,
    Clone,
    Copy,
    PartialEq,
    Eq,
    Debug,
)]
pub struct ProtocolRange {
    /// The oldest version.
    pub min: u16,
    /// The newest version.
    pub max: u16,
}

impl ProtocolRange {
    /// The versions that this process supports.
    pub fn supported() -> Self {
        static SUPPORTED: LazyLock<ProtocolRange> = LazyLock::new(|| {
            match std::env::var(RANGE_VARIABLE).ok().filter(|_| cfg!(debug_assertions)) {
                Some(text) => ProtocolRange::parse(&text)
                    .unwrap_or_else(|| panic!("{RANGE_VARIABLE} must be MIN-MAX, not `{text}`")),
                None => ProtocolRange { min: PROTOCOL_MIN, max: PROTOCOL_MAX },
            }
        });
        *SUPPORTED
    }

    fn parse(text: &str) -> Option<Self> {
        let (min, max) = text.split_once('-')?;
        Some(Self { min: min.parse().ok()?, max: max.parse().ok()? }).filter(|r| r.min <= r.max)
    }

    /// The newest version that both ranges contain.
    pub fn negotiate(self, other: Self) -> Option<u16> {
        Some(self.max.min(other.max)).filter(|version| *version >= self.min.max(other.min))
    }

    /// Checks that a build with this range can be a member of a cluster at `version`.
    pub fn check(self, version: u16) -> Result<(), UnsupportedVersion> {
        match version {
            _ if version > self.max => {
                Err(UnsupportedVersion::BuildTooOld { version, build: self })
            }
            _ if version < self.min => {
                Err(UnsupportedVersion::BuildTooNew { version, build: self })
            }
            _ => Ok(()),
        }
    }
}

impl fmt::Display for ProtocolRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.min == self.max {
            true => write!(f, "{}", self.min),
            false => write!(f, "{} to {}", self.min, self.max),
        }
    }
}

/// A build does not support the cluster version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum UnsupportedVersion {
    #[error(
        "the cluster version is {version}, but this build supports only {build}; use a \
         newer build, because a finalized upgrade cannot be undone"
    )]
    BuildTooOld { version: u16, build: ProtocolRange },
    #[error(
        "the cluster version is {version}, but this build supports only {build}; first \
         upgrade all nodes to a build that also supports {version}, and run `faasm upgrade finalize`"
    )]
    BuildTooNew { version: u16, build: ProtocolRange },
}

/// The cluster version as far as this node may rely on it: every member supports it, and no older
/// build will open this node's data directory. It never decreases. Clones share the value.
#[derive(Debug, Clone)]
pub struct ClusterVersion(Arc<AtomicU16>);

impl Default for ClusterVersion {
    fn default() -> Self {
        Self(Arc::new(AtomicU16::new(ProtocolRange::supported().min)))
    }
}

impl ClusterVersion {
    pub fn get(&self) -> u16 {
        self.0.load(Ordering::Acquire)
    }

    /// Whether a message, command or format that was introduced in `version` may be used.
    pub fn allows(&self, version: u16) -> bool {
        self.get() >= version
    }

    pub fn raise(&self, version: u16) {
        self.0.fetch_max(version, Ordering::AcqRel);
    }
}

/// A command of the table of protocol versions.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum ProtocolCommand {
    /// Records what the proposer's current incarnation supports.
    Announce {
        range: ProtocolRange,
        /// The release number of its build.
        release: String,
        /// The cluster version, if the cluster has none yet.
        initial: u16,
    },
    /// Raises the cluster version, provided that every member is up and supports it.
    Raise { version: u16 },
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(text: &str) -> ProtocolRange {
        ProtocolRange::parse(text).unwrap()
    }

    #[test]
    fn a_build_talks_to_its_predecessor_but_not_to_the_one_before() {
        assert_eq!(range("12-13").negotiate(range("12-12")), Some(12));
        assert_eq!(range("12-13").negotiate(range("13-14")), Some(13));
        assert_eq!(range("12-12").negotiate(range("13-14")), None);
    }

    #[test]
    fn a_cluster_version_outside_the_range_names_the_remedy() {
        let error = |version| range("13-14").check(version).unwrap_err().to_string();
        assert!(error(15).contains("supports only 13 to 14; use a newer build"), "{}", error(15));
        assert!(error(12).contains("faasm upgrade finalize"), "{}", error(12));
        assert_eq!(range("13-14").check(13), Ok(()));
    }

    #[test]
    fn the_cluster_version_never_decreases() {
        let version = ClusterVersion::default();
        assert!(version.allows(PROTOCOL_MIN) && !version.allows(PROTOCOL_MIN + 1));
        version.clone().raise(PROTOCOL_MIN + 1);
        version.raise(PROTOCOL_MIN);
        assert!(version.allows(PROTOCOL_MIN + 1));
    }
}
