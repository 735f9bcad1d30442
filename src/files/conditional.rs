//! Changes with a precondition, which the tree evaluates when it applies them: a compare-and-set on
//! an entry. The conditions are those of HTTP (RFC 9110, section 13). Pure.

use rkyv::{Archive, Deserialize, Serialize};

use crate::change::{Inode, PutFile, TreeChange};
use crate::metadata::{FileKind, FileMetadata};

const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// A change that is applied only if a condition holds for an entry.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ConditionalChange {
    pub guard: EntryGuard,
    pub action: ConditionalAction,
}

/// A condition on a named entry.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct EntryGuard {
    pub directory: Inode,
    /// The name of the entry; empty for the directory itself.
    pub name: String,
    pub condition: EntryCondition,
}

/// No action fails with `Exists`, so that error always means that the condition is false.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum ConditionalAction {
    /// Only evaluates the condition.
    Check,
    Put(PutFile),
    Remove {
        is_directory: bool,
    },
    Rename {
        from: (Inode, String),
        to: (Inode, String),
    },
    /// Creates the entry as a directory, or updates its modification time if it exists. It precedes
    /// changes inside the directory, so that a second request with the same condition fails.
    Claim,
    /// Creates nested directories with these names and modes in the entry's directory (`mkdir -p`).
    CreateNested(Vec<(String, u32)>),
}

/// A set of versions of an entry.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum VersionSet {
    /// Any entry that exists.
    Any,
    /// These files, each at this version of its content.
    These(Vec<(Inode, u64)>),
}

/// A precondition on an entry. The default always holds.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct EntryCondition {
    /// The entry must be in this set.
    pub matches: Option<VersionSet>,
    /// The entry must not be in this set.
    pub none_match: Option<VersionSet>,
    /// The entry must not have been modified after this Unix time, in seconds. Ignored if `matches`
    /// is set.
    pub unmodified_since: Option<u64>,
}

impl VersionSet {
    fn contains(&self, entry: Option<&FileMetadata>) -> bool {
        entry.is_some_and(|entry| match self {
            Self::Any => true,
            Self::These(versions) => {
                entry.kind == FileKind::File
                    && versions.contains(&(entry.inode, entry.attributes.version))
            }
        })
    }

    fn cost(&self) -> usize {
        match self {
            Self::Any => 0,
            Self::These(versions) => size_of_val(versions.as_slice()),
        }
    }
}

impl EntryCondition {
    /// Evaluates the condition for an entry, or for its absence.
    pub fn holds(&self, entry: Option<&FileMetadata>) -> bool {
        let is_expected = match (&self.matches, self.unmodified_since.zip(entry)) {
            (Some(versions), _) => versions.contains(entry),
            (None, Some((since, entry))) => entry.attributes.modified / NANOS_PER_SECOND <= since,
            (None, None) => true,
        };
        is_expected && !self.none_match.as_ref().is_some_and(|versions| versions.contains(entry))
    }

    /// Whether the condition always holds.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl EntryGuard {
    /// The change that performs an action if the condition holds.
    pub fn change(&self, action: ConditionalAction) -> TreeChange {
        TreeChange::Conditional(Box::new(ConditionalChange { guard: self.clone(), action }))
    }
}

impl ConditionalChange {
    /// An upper bound on the bytes that the change takes in a record.
    pub(crate) fn cost(&self) -> usize {
        let sets = [&self.guard.condition.matches, &self.guard.condition.none_match];
        let versions: usize = sets.into_iter().flatten().map(VersionSet::cost).sum();
        let action = match &self.action {
            ConditionalAction::Put(put) => put.name.len() + put.parts.len() * 64,
            ConditionalAction::Rename { from, to } => from.1.len() + to.1.len(),
            ConditionalAction::CreateNested(dirs) => {
                dirs.iter().map(|(name, _)| name.len() + 16).sum::<usize>()
            }
            _ => 0,
        };
        size_of::<ArchivedConditionalChange>() + self.guard.name.len() + versions + action
    }
}
