//! Changes with a precondition, which the tree evaluates when it applies them: a compare-and-set on an entry. The
//! conditions are those of HTTP (RFC 9110, section 13). Pure.
// rkyv's derive generates undocumented fields for the variants below.

use rkyv::{Archive, Deserialize, Serialize};

use super::change::{Inode, PutFile, TreeChange};
use super::{FileAbout, FileKind};

const SECOND: u64 = 1_000_000_000;

/// A change that is applied only if a condition holds for an entry.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ConditionalChange {
    /// The entry and its condition.
    pub guard: EntryGuard,
    /// What is done then.
    pub action: ConditionalAction,
}

/// A condition on the entry that has a name.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct EntryGuard {
    /// The directory of the entry.
    pub folder: Inode,
    /// The name of the entry; empty for the directory itself.
    pub name: String,
    /// What must hold for it.
    pub condition: EntryCondition,
}

/// What a conditional change does. None of these fails with `Exists`, which is left to mean that the condition is false.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum ConditionalAction {
    /// Nothing.
    Check,
    /// Puts a whole file.
    Put(PutFile),
    /// Removes the entry.
    Remove { is_folder: bool },
    /// Renames an entry.
    Rename { from: (Inode, String), to: (Inode, String) },
    /// Creates the entry as a directory, or updates the modification time of the directory that is there. It precedes
    /// changes inside the directory, so that a second request with the same condition fails.
    Claim,
    /// Creates nested directories with these names and permissions, like `mkdir -p`, in the entry's directory.
    MakeNested(Vec<(String, u32)>),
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
    /// The entry must not have been modified after this second since 1970. Ignored if `matches` is given.
    pub unmodified_since: Option<u64>,
}

impl VersionSet {
    fn contains(&self, entry: Option<&FileAbout>) -> bool {
        entry.is_some_and(|entry| match self {
            Self::Any => true,
            Self::These(versions) => {
                entry.kind == FileKind::File
                    && versions.contains(&(entry.number, entry.facts.version))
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
    /// Whether it holds for an entry, or for the absence of one.
    pub fn holds(&self, entry: Option<&FileAbout>) -> bool {
        let is_expected = match (&self.matches, self.unmodified_since.zip(entry)) {
            (Some(versions), _) => versions.contains(entry),
            (None, Some((since, entry))) => entry.facts.modified / SECOND <= since,
            (None, None) => true,
        };
        is_expected && !self.none_match.as_ref().is_some_and(|versions| versions.contains(entry))
    }

    /// Whether it holds for everything.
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
    /// An upper bound of the bytes that it takes in a record.
    pub(super) fn cost(&self) -> usize {
        let sets = [&self.guard.condition.matches, &self.guard.condition.none_match];
        let versions: usize = sets.into_iter().flatten().map(VersionSet::cost).sum();
        let action = match &self.action {
            ConditionalAction::Put(put) => put.name.len() + put.parts.len() * 64,
            ConditionalAction::Rename { from, to } => from.1.len() + to.1.len(),
            ConditionalAction::MakeNested(dirs) => {
                dirs.iter().map(|(name, _)| name.len() + 16).sum::<usize>()
            }
            _ => 0,
        };
        size_of::<ArchivedConditionalChange>() + self.guard.name.len() + versions + action
    }
}
