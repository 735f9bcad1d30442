//! The state machine's numbered versions of functions: the command that adds one, and their section
//! of a snapshot.
//!
//! Only `PutVersion` advances a function's number. The commands of earlier releases replace the
//! current version and keep its number, because their snapshots do not say how many uploads came
//! before: nodes that replay an old log from different snapshots would count differently.

use std::sync::Arc;

use faasm_types::id::FunctionKey;
use faasm_wire::consensus::CommandResponse;
use faasm_wire::function::versions::{NewVersion, PutCondition, StoredVersion};
use faasm_wire::function::{
    FunctionEntry, FunctionSettings, VersionMeta, VersionOrigin, VersionPut,
};
use faasm_wire::protocol::PROTOCOL_0_4;
use serde::{Deserialize, Serialize};

use super::history::RetentionContext;
use super::machine::{MAX_REGISTRY_BYTES, MachineChange, StateMachine, registry_bytes};
use super::rejection::{InvalidMetadata, rejected};

/// What a snapshot has of a function in addition to its current entry.
#[derive(Serialize, Deserialize)]
struct FunctionSection {
    function: String,
    current: VersionMeta,
    /// Oldest first.
    earlier: Vec<StoredVersion>,
}

impl StateMachine {
    /// All retained versions, ordered by function and then by number.
    pub fn retained_versions(&self) -> impl Iterator<Item = (&FunctionKey, &Arc<FunctionEntry>)> {
        self.functions.iter().flat_map(|(key, current)| {
            self.history.of(key).iter().chain([current]).map(move |entry| (key, entry))
        })
    }

    fn retained_version(&self, key: &FunctionKey, number: u64) -> Option<&Arc<FunctionEntry>> {
        let mut versions = self.history.of(key).iter().chain(self.functions.get(key));
        versions.find(|entry| entry.meta.number == number)
    }

    pub(super) fn put_version(
        &mut self,
        index: u64,
        put: &VersionPut,
        changes: &mut Vec<MachineChange>,
    ) -> CommandResponse {
        let (key, condition, mut entry) = match parse(put) {
            Ok(parsed) => parsed,
            Err(error) => return rejected(error),
        };
        let replaced = self.functions.get(&key).cloned();
        let last_number = replaced.as_ref().map_or(0, |current| current.meta.number);
        if condition != PutCondition::Import {
            if !self.meets(condition, &key, entry.meta.origin) {
                return CommandResponse::NotFound;
            }
            if let Err(response) = self.check_function(&key, &entry) {
                return response;
            }
            if let Err(error) = self.check_pinned_versions(&key, &entry) {
                return CommandResponse::OverQuota(error.to_string());
            }
            let Some(number) = last_number.checked_add(1) else {
                return CommandResponse::Rejected(format!("{key} has run out of version numbers"));
            };
            entry.meta.number = number;
        } else if entry.meta.number <= last_number {
            return self.repeat_import(&key, entry);
        }
        let number = entry.meta.number;
        let response = self.register_function(index, key.clone(), entry, changes);
        if response != CommandResponse::Done {
            return response;
        }
        if let Some(old) = replaced {
            self.history.push(&key, old);
        }
        self.trim_history(&key, condition != PutCondition::Import, changes);
        match condition {
            PutCondition::Import => CommandResponse::Done,
            _ => CommandResponse::Version(number),
        }
    }

    /// Drops the versions that are no longer retained after a change to those of `key`.
    pub(super) fn trim_history(
        &mut self,
        key: &FunctionKey,
        applies_quota: bool,
        changes: &mut Vec<MachineChange>,
    ) {
        let keeps_modules = self.protocol.version() >= Some(PROTOCOL_0_4);
        let context = RetentionContext { current: &self.functions, keeps_modules };
        let mut dropped = self.history.trim_to_count(key, context);
        let quota = self.users.get(key.user.as_str()).map_or(0, |user| user.quotas.bytes);
        if quota > 0 && applies_quota {
            dropped.extend(self.history.trim_to_quota(&key.user, quota, context));
        }
        let capacity = MAX_REGISTRY_BYTES.saturating_sub(self.registry_bytes);
        dropped.extend(self.history.trim_to_registry(capacity, context));
        let dropped = dropped.into_iter();
        changes.extend(dropped.map(|(key, number)| MachineChange::VersionDropped(key, number)));
    }

    /// Whether a version may be added. A rollback also needs its source to be retained still,
    /// because the blobs of a dropped version may have been collected.
    fn meets(&self, condition: PutCondition, key: &FunctionKey, origin: VersionOrigin) -> bool {
        let current = self.functions.get(key).map(|entry| entry.version);
        let has_source = match origin {
            VersionOrigin::Rollback(number) => self.retained_version(key, number).is_some(),
            VersionOrigin::Upload | VersionOrigin::Config => true,
        };
        has_source && !matches!(condition, PutCondition::IfCurrent(index) if index != current)
    }

    /// Responds to the import of a version whose number has already been used.
    fn repeat_import(&self, key: &FunctionKey, entry: FunctionEntry) -> CommandResponse {
        let number = entry.meta.number;
        match self.retained_version(key, number) {
            Some(known) if **known == (FunctionEntry { version: known.version, ..entry }) => {
                CommandResponse::Done
            }
            _ => CommandResponse::Rejected(format!(
                "cannot import version {number} of {key}: that number is not free"
            )),
        }
    }

    /// The snapshot section, or `None` if the current entries say everything.
    pub(super) fn versions_section(&self) -> Option<Vec<u8>> {
        let sections = self.functions.iter().map(|(key, entry)| FunctionSection {
            function: key.to_string(),
            current: entry.meta.clone(),
            earlier: self.history.of(key).iter().map(|entry| (&**entry).into()).collect(),
        });
        let sections: Vec<_> =
            sections.filter(|section| section.current != VersionMeta::default()).collect();
        let encode = || serde_json::to_vec(&sections).expect("versions are plain data");
        (!sections.is_empty()).then(encode)
    }

    pub(super) fn restore_versions(&mut self, bytes: &[u8]) -> Result<(), InvalidMetadata> {
        let sections: Vec<FunctionSection> =
            serde_json::from_slice(bytes).map_err(InvalidMetadata::version)?;
        for FunctionSection { function, current, earlier } in sections {
            let key = function.parse::<FunctionKey>()?;
            let numbers = earlier.iter().map(|version| version.meta.number).chain([current.number]);
            if !numbers.is_sorted_by(|a, b| a < b) || !self.history.of(&key).is_empty() {
                return Err(InvalidMetadata::VersionOrder(key));
            }
            let entry = self.functions.get_mut(&key);
            let entry = entry.ok_or_else(|| InvalidMetadata::Unregistered(key.clone()))?;
            self.registry_bytes -= registry_bytes(&key, entry);
            Arc::make_mut(entry).meta = current;
            self.registry_bytes += registry_bytes(&key, entry);
            for version in earlier {
                self.history.push(&key, Arc::new(version.into_entry()));
            }
        }
        Ok(())
    }
}

fn parse(put: &VersionPut) -> Result<(FunctionKey, PutCondition, FunctionEntry), InvalidMetadata> {
    let key = FunctionKey::new(&put.user, &put.name)?;
    let NewVersion { condition, mut version } =
        serde_json::from_str(&put.json).map_err(InvalidMetadata::version)?;
    // A snapshot's settings are validated when it is restored, so they must be valid here.
    version.settings = FunctionSettings::from_json(&version.settings.to_json())?;
    // It becomes the current version, which new actors run, even if it is a copy of a released one.
    version.meta.released = false;
    Ok((key, condition, version.into_entry()))
}

#[cfg(test)]
#[path = "versions_tests.rs"]
mod tests;
