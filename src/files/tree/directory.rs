//! The entries of a directory. Pure.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use crate::change::Inode;

/// The entries of a directory, indexed by name and by position. Positions are stable while other
/// entries are added and removed, so they can serve as `readdir` cookies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DirectoryEntries {
    pub parent: Inode,
    by_name: BTreeMap<Arc<str>, u64>,
    by_position: BTreeMap<u64, (Arc<str>, Inode)>,
}

impl DirectoryEntries {
    pub fn new(parent: Inode) -> Self {
        Self { parent, ..Self::default() }
    }

    pub fn get(&self, name: &str) -> Option<Inode> {
        let (_, entry) = self.by_position.get(self.by_name.get(name)?)?;
        Some(*entry)
    }

    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// Adds a name after all others. A name that is replaced keeps its position, so that a program
    /// that rewrites each file while it reads the directory terminates.
    pub fn add(&mut self, name: &str, entry: Inode) {
        let last = || self.by_position.last_key_value().map_or(1, |(position, _)| position + 1);
        let position = self.by_name.get(name).copied().unwrap_or_else(last);
        self.insert_at(position, name, entry);
    }

    pub fn insert_at(&mut self, position: u64, name: &str, entry: Inode) {
        let name: Arc<str> = name.into();
        self.by_name.insert(name.clone(), position);
        self.by_position.insert(position, (name, entry));
    }

    pub fn remove(&mut self, name: &str) -> Option<Inode> {
        let position = self.by_name.remove(name)?;
        self.by_position.remove(&position).map(|(_, entry)| entry)
    }

    /// The names that sort after this one, in byte order.
    pub fn sorted_after(&self, name: &str) -> impl Iterator<Item = (&Arc<str>, Inode)> + '_ {
        let rest = self.by_name.range::<str, _>((Excluded(name), Unbounded));
        rest.filter_map(|(name, position)| Some((name, self.by_position.get(position)?.1)))
    }

    /// The entries after a position, each with its own position.
    pub fn after(&self, position: u64) -> impl Iterator<Item = (u64, &Arc<str>, Inode)> + '_ {
        let rest = self.by_position.range((Excluded(position), Unbounded));
        rest.map(|(position, (name, entry))| (*position, name, *entry))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_are_stable_while_entries_are_added_and_removed() {
        let mut directory = DirectoryEntries::new(1);
        (0..10).for_each(|n| directory.add(&format!("f{n}"), 100 + n));
        let (position, ..) = directory.after(0).nth(4).unwrap();
        assert_eq!(directory.remove("f2"), Some(102));
        assert_eq!(directory.remove("f2"), None);
        directory.add("late", 7);
        directory.add("f0", 8);
        let rest: Vec<_> = directory.after(position).map(|(_, name, _)| name.to_string()).collect();
        assert_eq!(rest, ["f5", "f6", "f7", "f8", "f9", "late"]);
        assert_eq!(
            (directory.get("f5"), directory.get("f2"), directory.len()),
            (Some(105), None, 10)
        );
    }
}
