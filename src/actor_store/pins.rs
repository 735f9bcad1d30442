//! Keeps the function version of each actor in the registry, without a Raft entry for each actor.
//!
//! The protocol is that of hazard pointers. The registry retains every version of an actor function
//! until it is released. A node that binds an actor to the current version first writes that version
//! into the header, and then checks that it is still current, and that the node has a session. The
//! collector waits until all nodes with a session know that a version has been replaced, and then
//! scans the headers. Either the scan finds the header, or the check fails before the actor has
//! any state that depends on the version. Deleting a function uses the same argument.

use std::collections::HashMap;
use std::sync::Arc;

use faasm_cipher::CipherKey;
use faasm_types::id::FunctionKey;
use faasm_wire::actors::{ActorHeader, ActorId};
use faasm_wire::function::FunctionEntry;
use futures_util::{FutureExt, TryStreamExt};

use crate::error::ActorStoreError;
use crate::header::{PinnedCode, StoredHeader};
use crate::list::{ActorPage, ActorScope, CONCURRENT_LOOKUPS};
use crate::store::ActorStore;
use crate::stored::StoredActor;
use crate::write::CheckpointWriter;

/// The versions that an activation uses, in their stored form.
#[derive(Debug, Clone)]
pub struct ActorCode {
    /// The module, the layers and the snapshot come from this version.
    pub pinned: Arc<FunctionEntry>,
    /// Secrets must come from no later version, because this one has decided about encryption.
    pub current: Arc<FunctionEntry>,
}

/// For each version in use, by its log index, an actor that was last seen to use it. Checking that
/// actor again usually saves a scan.
pub type VersionWitnesses = HashMap<u64, ActorId>;

impl StoredActor {
    /// Whether it runs this version, or is being upgraded to it.
    fn pins(&self, entry: &FunctionEntry) -> bool {
        [Some(self.header.code), self.header.upgrade].contains(&Some(PinnedCode::of(entry)))
    }
}

impl ActorStore {
    /// Takes over the revision `seen`, or creates the actor if that is `None`. A new activation of
    /// an actor without an image gets the function's current version. If its first claim fails,
    /// the next one must have another [`ActorHeader::claim`], or that version would not be checked.
    pub async fn claim(
        &self,
        id: &ActorId,
        seen: Option<&StoredActor>,
        directory: ActorHeader,
    ) -> Result<(StoredActor, ActorCode), ActorStoreError> {
        let bound =
            seen.filter(|it| it.header.layout.has_image || it.header().claim == directory.claim);
        let code = self.find_code(id, bound.map(|actor| actor.header.code)).await?;
        let pinned = PinnedCode::of(&code.pinned);
        let mut header = match seen {
            Some(seen) => StoredHeader { upgrade: None, ..seen.header_with(directory) },
            None => StoredHeader::new(directory, pinned),
        };
        if bound.is_none() {
            (header.code, header.first_version) = (pinned, pinned.number);
        }
        self.add_key_if_needed(id, &mut header, &code).await?;
        let actor = self.write_header(id, seen, header).await?;
        if bound.is_none()
            && let Err(error) = self.confirm_current(id, &code.pinned)
        {
            // The function may have been deleted, and must leave no actor behind.
            if seen.is_none() {
                self.delete(&actor)
                    .await
                    .map_err(|it| ActorStoreError::Indeterminate(it.to_string()))?;
            }
            return Err(error);
        }
        Ok((actor, code))
    }

    /// Pins the function's current version in addition to the actor's own, and returns it.
    pub async fn prepare_upgrade(
        &self,
        actor: &StoredActor,
    ) -> Result<(StoredActor, Arc<FunctionEntry>), ActorStoreError> {
        let code = self.find_code(&actor.id, None).await?;
        let upgrade = Some(PinnedCode::of(&code.current));
        let mut header = StoredHeader { upgrade, ..StoredHeader::clone(&actor.header) };
        self.add_key_if_needed(&actor.id, &mut header, &code).await?;
        let prepared = self.write_header(&actor.id, Some(actor), header).await?;
        self.confirm_current(&actor.id, &code.current)?;
        Ok((prepared, code.current))
    }

    /// Like [`Self::rewrite`], and the commit also switches to the new version.
    ///
    /// # Panics
    /// Unless `actor` is the result of [`Self::prepare_upgrade`].
    pub async fn rewrite_upgraded(
        &self,
        actor: &StoredActor,
        header: ActorHeader,
    ) -> Result<CheckpointWriter, ActorStoreError> {
        let code = actor.header.upgrade.expect("an upgrade is prepared before it is written");
        self.start_checkpoint(actor, StoredHeader { code, ..actor.header_with(header) }).await
    }

    /// Looks up a version, by default the current one.
    async fn find_code(
        &self,
        id: &ActorId,
        wanted: Option<PinnedCode>,
    ) -> Result<ActorCode, ActorStoreError> {
        let find = || {
            let versions = self.cluster.versions(&id.function);
            let current =
                versions.last().ok_or_else(|| ActorStoreError::NoFunction(id.function.clone()))?;
            let pinned = match wanted {
                Some(code) => {
                    let lost =
                        || ActorStoreError::VersionLost { actor: id.clone(), number: code.number };
                    versions.iter().find(|entry| PinnedCode::of(entry) == code).ok_or_else(lost)?
                }
                None if current.settings.actor.is_some() => current,
                None => return Err(ActorStoreError::NotAnActorFunction(id.function.clone())),
            };
            Ok(ActorCode { pinned: pinned.clone(), current: current.clone() })
        };
        if let Ok(code) = find() {
            return Ok(code);
        }
        self.cluster.catch_up().await?;
        find()
    }

    /// The check that follows the write of a header with a new version.
    fn confirm_current(&self, id: &ActorId, entry: &FunctionEntry) -> Result<(), ActorStoreError> {
        let current = || self.cluster.versions(&id.function).last().map(|it| it.version);
        if self.cluster.has_session() && current() == Some(entry.version) {
            return Ok(());
        }
        let reason = format!("function {} may have changed meanwhile", id.function);
        Err(ActorStoreError::Indeterminate(reason))
    }

    /// An actor keeps its key when the function loses its secrets, since memory may have copies.
    async fn add_key_if_needed(
        &self,
        id: &ActorId,
        header: &mut StoredHeader,
        code: &ActorCode,
    ) -> Result<(), ActorStoreError> {
        let sees_secrets =
            code.pinned.settings.needs_decryption() || code.current.settings.has_secrets();
        if sees_secrets && header.wrapped_key.is_none() {
            header.wrapped_key = Some(self.cluster.wrap_key(id, CipherKey::generate()).await?);
        }
        Ok(())
    }

    /// Returns those of a function's earlier `versions` that no actor uses. Every node with a
    /// session must already know that they have been replaced.
    pub async fn unused_versions(
        &self,
        function: &FunctionKey,
        versions: Vec<Arc<FunctionEntry>>,
        witnesses: &mut VersionWitnesses,
    ) -> Result<Vec<Arc<FunctionEntry>>, ActorStoreError> {
        let mut unused = Vec::new();
        for entry in versions {
            let witness = match witnesses.get(&entry.version) {
                Some(id) => self.lookup(id).await?,
                None => None,
            };
            if !witness.is_some_and(|actor| actor.pins(&entry)) {
                unused.push(entry);
            }
        }
        let scope = ActorScope::Function(function.clone());
        let mut actors = self.scan(&scope);
        while !unused.is_empty()
            && let Some(actor) = actors.try_next().await?
        {
            let used = unused.extract_if(.., |entry| actor.pins(entry));
            witnesses.extend(used.map(|entry| (entry.version, actor.id.clone())));
        }
        Ok(unused)
    }

    /// The actors of a page that belong to a deleted function, and not to a new one of that name.
    pub async fn orphans_in(&self, page: &ActorPage) -> Result<Vec<ActorId>, ActorStoreError> {
        self.cluster.catch_up().await?;
        let versions = |id: &ActorId| self.cluster.versions(&id.function);
        let orphans =
            page.actors.iter().filter(|it| !versions(&it.id).iter().any(|entry| it.pins(entry)));
        let damaged = page.damaged.iter().filter(|id| versions(id).is_empty());
        Ok(orphans.map(StoredActor::id).chain(damaged).cloned().collect())
    }

    /// Deletes a deleted function's deletion markers, and the actors that were created meanwhile.
    /// Every node with a session must already know of the deletion. The actors of a new function of
    /// that name stay.
    pub async fn delete_orphans(&self, function: &FunctionKey) -> Result<(), ActorStoreError> {
        let scope = ActorScope::Function(function.clone());
        let delete_if_orphan = |actor: StoredActor| async move {
            match self.find_code(&actor.id, Some(actor.header.code)).await {
                Err(ActorStoreError::NoFunction(_) | ActorStoreError::VersionLost { .. }) => {
                    self.delete_any_revision(&actor).await
                }
                found => found.map(drop),
            }
        };
        let actors = self.scan_with_deleted(&scope);
        actors.try_for_each_concurrent(CONCURRENT_LOOKUPS, delete_if_orphan).boxed().await
    }
}
