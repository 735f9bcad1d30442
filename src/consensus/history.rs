//! The earlier versions of functions, and the rules that decide which of them are retained.
//!
//! An actor's stored memory fits only the version that produced it. Each version of an actor
//! function is therefore *pinned*, and exempt from all these rules, until the garbage collector
//! has found that no actor runs it, and releases it.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use faasm_types::id::{BlobHash, FunctionKey, Name};
use faasm_wire::function::FunctionEntry;
use faasm_wire::function::versions::{MAX_MODULES, MAX_VERSIONS, StoredVersion};

/// A function and the number of one of its versions.
pub type VersionId = (FunctionKey, u64);

/// Whether actors may run this version.
pub fn is_pinned_by_actors(entry: &FunctionEntry) -> bool {
    entry.settings.actor.is_some() && !entry.meta.released
}

/// What the rules of retention depend on, besides the history.
#[derive(Clone, Copy)]
pub struct RetentionContext<'a> {
    pub current: &'a BTreeMap<FunctionKey, Arc<FunctionEntry>>,
    /// Whether changes of settings leave earlier modules in place, as from protocol version 13.
    pub keeps_modules: bool,
}

/// All retained versions except the current ones.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct VersionHistory {
    functions: BTreeMap<FunctionKey, EarlierVersions>,
    bytes: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct EarlierVersions {
    /// Oldest first, and never empty.
    entries: Vec<Arc<FunctionEntry>>,
    bytes: usize,
}

impl EarlierVersions {
    fn unpinned_numbers(&self) -> impl Iterator<Item = u64> {
        self.entries.iter().filter(|it| !is_pinned_by_actors(it)).map(|it| it.meta.number)
    }
}

impl VersionHistory {
    /// The earlier versions of a function, oldest first.
    pub fn of(&self, key: &FunctionKey) -> &[Arc<FunctionEntry>] {
        self.functions.get(key).map_or(&[], |versions| &versions.entries)
    }

    /// The earlier versions of a function that actors may run.
    pub fn pinned(&self, key: &FunctionKey) -> impl Iterator<Item = &Arc<FunctionEntry>> {
        self.of(key).iter().filter(|entry| is_pinned_by_actors(entry))
    }

    /// What the versions count towards the registry's size limit.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a version that has just been replaced.
    pub fn push(&mut self, key: &FunctionKey, entry: Arc<FunctionEntry>) {
        let (versions, bytes) = (self.functions.entry(key.clone()).or_default(), size(&entry));
        debug_assert!(
            versions.entries.last().is_none_or(|last| last.meta.number < entry.meta.number),
            "version numbers must increase"
        );
        versions.entries.push(entry);
        versions.bytes += bytes;
        self.bytes += bytes;
    }

    /// The number of the last version of each recent module other than the current one, newest
    /// first. Layers count as part of a module, since they have the code of a Python function.
    fn earlier_modules(&self, key: &FunctionKey, context: RetentionContext<'_>) -> Vec<u64> {
        if !context.keeps_modules {
            return Vec::new();
        }
        let code = |entry: &FunctionEntry| {
            (entry.wasm, Vec::from_iter(entry.settings.layers.iter().map(|it| it.archive.hash)))
        };
        let mut seen = HashSet::from([code(&context.current[key])]);
        let last = self.of(key).iter().rev().filter(|entry| seen.insert(code(entry)));
        last.map(|entry| entry.meta.number).take(MAX_MODULES - 1).collect()
    }

    /// Drops the versions that are neither recent nor the last of a recent module, and returns them.
    pub fn trim_to_count(
        &mut self,
        key: &FunctionKey,
        context: RetentionContext<'_>,
    ) -> Vec<VersionId> {
        let modules = self.earlier_modules(key, context);
        // The current version counts too.
        let old = self.of(key).iter().rev().skip(MAX_VERSIONS - 1);
        let old = old.filter(|entry| !is_pinned_by_actors(entry)).map(|entry| entry.meta.number);
        let dropped = old.filter(|number| !modules.contains(number));
        let dropped: Vec<_> = dropped.map(|number| (key.clone(), number)).collect();
        dropped.iter().for_each(|id| self.remove(id));
        dropped
    }

    /// Replaces the retained version that has the same number as `new`.
    pub fn replace(&mut self, key: &FunctionKey, new: Arc<FunctionEntry>) {
        let versions = self.functions.get_mut(key).expect("the function has earlier versions");
        let old = versions.entries.iter_mut().find(|entry| entry.meta.number == new.meta.number);
        let old = old.expect("the version is retained");
        versions.bytes = versions.bytes + size(&new) - size(old);
        self.bytes = self.bytes + size(&new) - size(old);
        *old = new;
    }

    pub fn remove_function(&mut self, key: &FunctionKey) {
        if let Some(versions) = self.functions.remove(key) {
            self.bytes -= versions.bytes;
        }
    }

    fn remove(&mut self, (key, number): &VersionId) {
        let versions = self.functions.get_mut(key).expect("the function has earlier versions");
        let position = versions.entries.iter().position(|entry| entry.meta.number == *number);
        let bytes = size(&versions.entries.remove(position.expect("the version is retained")));
        versions.bytes -= bytes;
        self.bytes -= bytes;
        if versions.entries.is_empty() {
            self.functions.remove(key);
        }
    }

    /// Drops versions until the rest fit in `max` bytes of the registry, and returns them. The
    /// largest history yields first, so that functions with large settings do not displace others.
    pub fn trim_to_registry(
        &mut self,
        max: usize,
        context: RetentionContext<'_>,
    ) -> Vec<VersionId> {
        let mut dropped = Vec::new();
        while self.bytes > max {
            let oldest = self.functions.iter().filter_map(|(key, versions)| {
                Some((key, versions, versions.unpinned_numbers().next()?))
            });
            let largest = oldest.max_by_key(|(_, versions, _)| versions.bytes);
            let Some((key, versions, oldest)) = largest else { break };
            let modules = self.earlier_modules(key, context);
            let redundant = versions.unpinned_numbers().find(|number| !modules.contains(number));
            let id = (key.clone(), redundant.unwrap_or(oldest));
            self.remove(&id);
            dropped.push(id);
        }
        dropped
    }

    /// Drops a user's oldest versions until the distinct blobs of the rest and of the `current`
    /// versions fit in `quota` bytes, and returns them. The newest earlier version of each function
    /// is exempt, and so is its previous module, so that a bad upload can always be rolled back. So
    /// is a version that has no blob beyond those of the exempt ones, because dropping it would free
    /// nothing. Earlier modules take precedence over the snapshots of earlier settings.
    pub fn trim_to_quota(
        &mut self,
        user: &Name,
        quota: u64,
        context: RetentionContext<'_>,
    ) -> Vec<VersionId> {
        let current = context.current.iter().filter(|(key, _)| key.user == *user);
        let mut exempt: Vec<Arc<FunctionEntry>> = current.map(|(_, entry)| entry.clone()).collect();
        let mut candidates = Vec::new();
        for (key, versions) in self.functions.iter().filter(|(key, _)| key.user == *user) {
            let (newest, older) = versions.entries.split_last().expect("a history is never empty");
            exempt.push(newest.clone());
            let modules = self.earlier_modules(key, context);
            for entry in older {
                match modules.iter().position(|number| *number == entry.meta.number) {
                    _ if is_pinned_by_actors(entry) => exempt.push(entry.clone()),
                    Some(0) => exempt.push(entry.clone()),
                    rank => candidates.push((key.clone(), entry.clone(), rank.is_some())),
                }
            }
        }
        let mut needed = HashSet::new();
        let blobs = exempt.iter().flat_map(|entry| entry.blobs());
        let mut total: u128 =
            blobs.filter(|blob| needed.insert(blob.hash)).map(|blob| u128::from(blob.size)).sum();
        candidates
            .sort_by_key(|(_, entry, is_module)| std::cmp::Reverse((*is_module, entry.version)));
        let mut dropped = Vec::new();
        let mut retained = HashSet::new();
        for (key, entry, _) in candidates {
            let own = entry.blobs().filter(|blob| !needed.contains(&blob.hash));
            let own: HashMap<BlobHash, u64> = own.map(|blob| (blob.hash, blob.size)).collect();
            let new = own.iter().filter(|(hash, _)| !retained.contains(*hash));
            let extra: u128 = new.map(|(_, size)| u128::from(*size)).sum();
            // Once one version has not fit, no older one adds a blob.
            total += extra;
            if extra > 0 && total > u128::from(quota) {
                dropped.push((key, entry.meta.number));
            } else {
                retained.extend(own.into_keys());
            }
        }
        dropped.iter().for_each(|id| self.remove(id));
        dropped
    }
}

/// The bytes that an earlier version counts towards the registry's size limit. All nodes must agree
/// on it, so fields that are added to the stored form must be omitted when they have their default.
fn size(entry: &FunctionEntry) -> usize {
    StoredVersion::from(entry).to_json().len()
}
