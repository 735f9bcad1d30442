//! The names of a simulated file system, and which of them are durable.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use rand::Rng;
use rand::rngs::StdRng;
use rustix::io::Errno;

use super::file::SimFileData;

pub type Inode = u64;
const ROOT: Inode = 0;

/// A directory and a name in it.
type Name = (Inode, String);
/// The names that one operation sets or removes atomically.
type NameChange = Vec<(Name, Option<Inode>)>;

#[derive(Debug, Clone, Default)]
pub struct SimTree {
    /// Any other inode is a directory.
    pub files: BTreeMap<Inode, SimFileData>,
    names: BTreeMap<Name, Inode>,
    durable_names: BTreeMap<Name, Inode>,
    /// The changes that are not durable, in order.
    journal: Vec<NameChange>,
    last_inode: Inode,
}

fn apply(names: &mut BTreeMap<Name, Inode>, change: &NameChange) {
    for (name, inode) in change {
        match inode {
            Some(inode) => names.insert(name.clone(), *inode),
            None => names.remove(name),
        };
    }
}

impl SimTree {
    /// Paths are relative to the root.
    pub fn resolve(&self, path: &Path) -> io::Result<Inode> {
        path.iter().try_fold(ROOT, |dir, name| {
            let inode = self.names.get(&(dir, name.to_string_lossy().into_owned()));
            inode.copied().ok_or_else(|| Errno::NOENT.into())
        })
    }

    fn name_of(&self, path: &Path) -> io::Result<Name> {
        let name = path.file_name().ok_or(Errno::EXIST)?.to_string_lossy().into_owned();
        Ok((self.resolve(path.parent().ok_or(Errno::EXIST)?)?, name))
    }

    pub fn entries(&self, dir: Inode) -> impl Iterator<Item = (&String, Inode)> {
        let range = self.names.range((dir, String::new())..(dir + 1, String::new()));
        range.map(|((_, name), inode)| (name, *inode))
    }

    /// The paths of all files below a directory.
    pub fn walk(&self, dir: &Path) -> Vec<std::path::PathBuf> {
        let entries = self.resolve(dir).into_iter().flat_map(|inode| self.entries(inode));
        let below = |(name, inode): (&String, Inode)| {
            if self.files.contains_key(&inode) {
                vec![dir.join(name)]
            } else {
                self.walk(&dir.join(name))
            }
        };
        entries.flat_map(below).collect()
    }

    pub fn used_inodes(&self) -> usize {
        self.names.len()
    }

    pub fn used_pages(&self) -> usize {
        let files = self.names.values().filter_map(|inode| self.files.get(inode));
        files.map(SimFileData::allocated_pages).sum()
    }

    fn change(&mut self, change: NameChange) {
        apply(&mut self.names, &change);
        self.journal.push(change);
    }

    pub fn create(&mut self, path: &Path, is_dir: bool) -> io::Result<Inode> {
        self.link(path, self.last_inode + 1)?;
        self.last_inode += 1;
        if !is_dir {
            self.files.insert(self.last_inode, SimFileData::default());
        }
        Ok(self.last_inode)
    }

    pub fn link(&mut self, path: &Path, inode: Inode) -> io::Result<()> {
        let name = self.name_of(path)?;
        if self.names.contains_key(&name) {
            return Err(Errno::EXIST.into());
        }
        self.change(vec![(name, Some(inode))]);
        Ok(())
    }

    /// Removes a file, or a directory with its contents.
    pub fn remove(&mut self, path: &Path) -> io::Result<()> {
        let inode = self.resolve(path)?;
        let names: Vec<String> = self.entries(inode).map(|(name, _)| name.clone()).collect();
        names.iter().try_for_each(|name| self.remove(&path.join(name)))?;
        self.change(vec![(self.name_of(path)?, None)]);
        Ok(())
    }

    pub fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let inode = self.resolve(from)?;
        if self.resolve(to).is_ok_and(|existing| self.entries(existing).next().is_some()) {
            return Err(Errno::NOTEMPTY.into());
        }
        self.change(vec![(self.name_of(from)?, None), (self.name_of(to)?, Some(inode))]);
        Ok(())
    }

    /// Commits the journal up to the last change of a directory, or all of it.
    pub fn sync_names(&mut self, dir: Option<Inode>) {
        let touches =
            |change: &NameChange| change.iter().any(|((of, _), _)| dir.is_none_or(|it| it == *of));
        let count = self.journal.iter().rposition(touches).map_or(0, |last| last + 1);
        self.journal.drain(..count).for_each(|change| apply(&mut self.durable_names, &change));
    }

    /// Keeps any subset of the unsynced names and sectors. Changes to one name stay in order.
    pub fn lose_power(&mut self, rng: &mut StdRng) {
        let keeps = [0.0, 0.5, 1.0][rng.random_range(0..3)];
        let mut lost = BTreeSet::new();
        for change in std::mem::take(&mut self.journal) {
            if rng.random_bool(keeps) && change.iter().all(|(name, _)| !lost.contains(name)) {
                apply(&mut self.durable_names, &change);
            } else {
                lost.extend(change.into_iter().map(|(name, _)| name));
            }
        }
        self.names = self.durable_names.clone();
        self.forget_unnamed_files();
        self.files.values_mut().for_each(|file| file.lose_power(rng));
    }

    /// Call this only while no file is open.
    pub fn forget_unnamed_files(&mut self) {
        let journal = self.journal.iter().flatten().filter_map(|(_, inode)| inode.as_ref());
        let named: BTreeSet<_> =
            self.names.values().chain(self.durable_names.values()).chain(journal).collect();
        self.files.retain(|inode, _| named.contains(inode));
    }
}
