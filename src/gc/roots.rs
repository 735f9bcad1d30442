//! What this node's registry, calls and pins refer to.

use std::collections::HashSet;
use std::sync::Arc;

use faasm_consensus::is_pinned_by_actors;
use faasm_types::id::BlobHash;
use faasm_wire::function::FunctionEntry;

use super::CollectorSetup;

/// The number of a function's most recent modules whose compiled code is kept: the current one and
/// the likely target of a rollback. Compiled code is several times the size of its module, and an
/// older module can be compiled again.
const COMPILED_MODULES: usize = 2;

fn blobs_of(entry: &FunctionEntry) -> impl Iterator<Item = BlobHash> {
    entry.blobs().map(|blob| blob.hash)
}

/// The newest version of each of a function's most recent modules. `versions` is oldest first.
fn recent_versions(versions: &[Arc<FunctionEntry>]) -> impl Iterator<Item = &Arc<FunctionEntry>> {
    let mut seen = HashSet::new();
    versions.iter().rev().filter(move |entry| seen.insert(entry.wasm)).take(COMPILED_MODULES)
}

impl CollectorSetup {
    /// The blobs of the versions whose compiled code is kept, including all that actors may run.
    pub(super) fn recent_blobs(&self) -> HashSet<BlobHash> {
        let functions = self.consensus.all_function_versions();
        let recent = functions.iter().flat_map(|(_, all)| recent_versions(all));
        let versions = functions.iter().flat_map(|(_, all)| all);
        let pinned = versions.filter(|entry| is_pinned_by_actors(entry));
        recent.chain(pinned).flat_map(|entry| blobs_of(entry)).collect()
    }

    /// The recorded artifacts, and the blobs of the versions that were registered or held here at
    /// any time during the current collection.
    pub(super) fn referenced_blobs(&self) -> HashSet<BlobHash> {
        let mut blobs = self.consensus.published_versions().blobs_since_prune();
        blobs.extend(self.consensus.artifacts().iter().map(|record| record.artifact));
        blobs
    }

    /// The blobs that calls need, without those that are merely registered.
    pub(super) fn blobs_of_calls(&self) -> HashSet<BlobHash> {
        self.release_outdated_versions();
        let retained: HashSet<_> = self.consensus.retained_blobs();
        let mut blobs = self.consensus.published_versions().held_blobs();
        blobs.retain(|hash| !retained.contains(hash));
        // A call from another node, or a spawned rank, may have an entry that is not the registry's.
        let hosted: Vec<_> =
            self.calls.read(|tree| tree.hosted().map(|live| live.spec.entry.clone()).collect());
        blobs.extend(hosted.iter().flat_map(|entry| blobs_of(entry)));
        blobs
    }

    /// Makes caches drop the versions that are no longer current, which would count as in use.
    pub(super) fn release_outdated_versions(&self) {
        self.calls.accounts.release_outdated_versions();
        self.functions.retain_idle_instances(|call| {
            self.consensus.function(&call.key).is_some_and(|it| it.version == call.entry.version)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_of_settings_do_not_displace_the_previous_module() {
        let version = |(version, module): (u64, u8)| {
            Arc::new(FunctionEntry {
                wasm: BlobHash([module; 32]),
                size: 1,
                version,
                uploaded_ms: 0,
                limits: Default::default(),
                options: Default::default(),
                settings: Default::default(),
                meta: Default::default(),
            })
        };
        let versions = [(1, 1), (2, 2), (3, 3), (4, 3), (5, 3)].map(version);
        let recent: Vec<u64> = recent_versions(&versions).map(|entry| entry.version).collect();
        assert_eq!(recent, [5, 2]);
    }
}
