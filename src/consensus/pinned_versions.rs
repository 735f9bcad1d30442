//! The limits on the versions that actors pin, and the command that releases one. Such versions
//! cannot be dropped to make space, so uploads are rejected instead.

use std::collections::BTreeMap;
use std::sync::Arc;

use faasm_types::id::{FunctionKey, Name};
use faasm_wire::consensus::CommandResponse;
use faasm_wire::function::{FunctionEntry, VersionRelease};

use super::history::is_pinned_by_actors;
use super::machine::{MAX_REGISTRY_BYTES, MachineChange, StateMachine};

/// The most earlier versions of one function that actors may pin. Each keeps its blobs and its
/// compiled code.
pub(super) const MAX_PINNED_VERSIONS: usize = 100;
const REMEDY: &str = "run `faasm actors upgrade` or `faasm actors rm`, and then retry; a version \
                      is released a few seconds after its last actor";

#[derive(Debug, thiserror::Error)]
pub(super) enum PinnedVersionsError {
    #[error("{MAX_PINNED_VERSIONS} earlier versions of {0} are retained for actors; {REMEDY}")]
    Count(FunctionKey),
    #[error("the function registry is full of versions that are retained for actors; {REMEDY}")]
    Registry,
    #[error(
        "quota exceeded: with the earlier versions that are retained for actors, the functions of \
         user {user} would total {bytes} bytes, but the limit is {max}; {REMEDY}"
    )]
    Bytes { user: Name, bytes: u128, max: u64 },
}

impl StateMachine {
    /// Checks that `new` may become the current version of `key`. As for other functions, the
    /// version that it replaces is exempt from the quota.
    pub(super) fn check_pinned_versions(
        &self,
        key: &FunctionKey,
        new: &FunctionEntry,
    ) -> Result<(), PinnedVersionsError> {
        if !self.functions.get(key).is_some_and(|replaced| is_pinned_by_actors(replaced)) {
            return Ok(());
        }
        if self.history.pinned(key).count() >= MAX_PINNED_VERSIONS {
            return Err(PinnedVersionsError::Count(key.clone()));
        }
        if self.registry_bytes + self.history.bytes() > MAX_REGISTRY_BYTES {
            return Err(PinnedVersionsError::Registry);
        }
        let functions = self.functions.iter().filter(|(other, _)| other.user == key.user);
        let kept = functions.flat_map(|(other, current)| {
            self.history.pinned(other).chain((other != key).then_some(current))
        });
        let blobs = kept.flat_map(|entry| entry.blobs()).chain(new.blobs());
        let sizes: BTreeMap<_, _> = blobs.map(|blob| (blob.hash, u128::from(blob.size))).collect();
        let bytes: u128 = sizes.values().sum();
        let max = self.users.get(key.user.as_str()).map_or(0, |user| user.quotas.bytes);
        if max > 0 && bytes > u128::from(max) {
            return Err(PinnedVersionsError::Bytes { user: key.user.clone(), bytes, max });
        }
        Ok(())
    }

    /// Subjects an earlier version to the usual rules of retention.
    pub(super) fn release_version(
        &mut self,
        release: &VersionRelease,
        changes: &mut Vec<MachineChange>,
    ) -> CommandResponse {
        let Ok(key) = FunctionKey::new(&release.user, &release.name) else {
            return CommandResponse::NotFound;
        };
        let pinned = self.history.pinned(&key).find(|entry| entry.version == release.index);
        let Some(mut entry) = pinned.cloned() else { return CommandResponse::NotFound };
        Arc::make_mut(&mut entry).meta.released = true;
        self.history.replace(&key, entry.clone());
        changes.push(MachineChange::EarlierVersionReplaced(key.clone(), entry));
        self.trim_history(&key, true, changes);
        CommandResponse::Done
    }
}
