//! The entries of a directory. Pure.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use super::change::Inode;

/// The entries of a directory, indexed by name and by position. Positions are stable while other
/// entries are added and removed, so they can serve as `readdir` cookies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FolderNames {
    pub parent: Inode,
    by_name: BTreeMap<Arc<str>, u64>,
    in_order: BTreeMap<u64, (Arc<str>, Inode)>,
}

impl FolderNames {
    pub fn new(parent: Inode) -> Self {
        Self { parent, ..Self::default() }
    }

    pub fn get(&self, name: &str) -> Option<Inode> {
        let (_, entry) = self.in_order.get(self.by_name.get(name)?)?;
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
        let last = || self.in_order.last_key_value().map_or(1, |(place, _)| place + 1);
        let place = self.by_name.get(name).copied().unwrap_or_else(last);
        self.put(place, name, entry);
    }

    /// Adds a name at a given position.
    pub fn put(&mut self, place: u64, name: &str, entry: Inode) {
        let name: Arc<str> = name.into();
        self.by_name.insert(name.clone(), place);
        self.in_order.insert(place, (name, entry));
    }

    pub fn remove(&mut self, name: &str) -> Option<Inode> {
        let place = self.by_name.remove(name)?;
        self.in_order.remove(&place).map(|(_, entry)| entry)
    }

    /// The names that sort after this one, in byte order.
    pub fn sorted_after(&self, name: &str) -> impl Iterator<Item = (&Arc<str>, Inode)> + '_ {
        let rest = self.by_name.range::<str, _>((Excluded(name), Unbounded));
        rest.filter_map(|(name, place)| Some((name, self.in_order.get(place)?.1)))
    }

    /// The entries after a position, each with its own position.
    pub fn after(&self, place: u64) -> impl Iterator<Item = (u64, &Arc<str>, Inode)> + '_ {
        let rest = self.in_order.range((Excluded(place), Unbounded));
        rest.map(|(place, (name, entry))| (*place, name, *entry))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_order_lasts_while_names_come_and_go() {
        let mut folder = FolderNames::new(1);
        (0..10).for_each(|n| folder.add(&format!("f{n}"), 100 + n));
        let (place, ..) = folder.after(0).nth(4).unwrap();
        assert_eq!(folder.remove("f2"), Some(102));
        assert_eq!(folder.remove("f2"), None);
        folder.add("late", 7);
        folder.add("f0", 8);
        let rest: Vec<_> = folder.after(place).map(|(_, name, _)| name.to_string()).collect();
        assert_eq!(rest, ["f5", "f6", "f7", "f8", "f9", "late"]);
        assert_eq!((folder.get("f5"), folder.get("f2"), folder.len()), (Some(105), None, 10));
    }
}
