//! Encrypts the inline secrets that earlier releases stored in plain text.
//!
//! The leader replaces each version's values with their ciphertext, in place. It then proposes
//! `ErasePlaintext`, at which every node takes a snapshot and rewrites its log files. Each step is
//! idempotent and recorded in the state machine, so another leader can continue at any point.

use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_types::id::FunctionKey;
use faasm_wire::consensus::CommandResponse;
use faasm_wire::consensus::secrets::SecretCommand;
use faasm_wire::function::{FunctionEntry, FunctionSettings};

use super::error::SecretError;
use super::keys::PROPOSAL_TIMEOUT;
use super::settings;
use crate::handle::Consensus;
use crate::machine::{MachineChange, StateMachine, registry_bytes};

/// How often a node checks whether it should continue the migration.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Consensus {
    /// Completes when no function has a secret in plain text. This build never stores one.
    pub async fn encrypt_plaintext_secrets(self) {
        let mut reported = None;
        loop {
            if self.session_is_live() {
                match self.migrate().await {
                    Ok(true) => return,
                    Err(error) if reported.as_ref() != Some(&error) => {
                        tracing::warn!(%error, "failed to encrypt the secrets of an earlier release");
                        reported = Some(error);
                    }
                    _ => {}
                }
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Does what remains if this node is the leader. Returns whether nothing remained.
    async fn migrate(&self) -> Result<bool, SecretError> {
        let mut commands = Vec::new();
        let mut is_done = !self.secrets().awaits_erasure;
        let is_leader = self.status().leader == Some(self.inner.me);
        for (key, versions) in self.all_function_versions() {
            for entry in versions.iter().filter(|entry| settings::has_plaintext(&entry.settings)) {
                if !is_leader {
                    return Ok(false);
                }
                is_done = false;
                let mut stored = FunctionSettings::clone(&entry.settings);
                self.encrypt_settings(&key.user, &mut stored).await?;
                let (function, ciphertext) = (key.to_string(), stored.encrypted_secrets);
                commands.push(SecretCommand::EncryptInline {
                    function,
                    version: entry.version,
                    ciphertext,
                });
            }
        }
        if is_done || !is_leader {
            return Ok(is_done);
        }
        let versions = commands.len();
        // A command that is rejected has been overtaken by a change, which the next round sees.
        for command in commands.into_iter().chain([SecretCommand::ErasePlaintext]) {
            self.propose(command.into(), Instant::now() + PROPOSAL_TIMEOUT).await?;
        }
        tracing::info!(versions, "encrypted the secrets of an earlier release");
        Ok(false)
    }
}

impl StateMachine {
    /// Replaces the values of the version that log index `version` created.
    pub(super) fn encrypt_inline_secrets(
        &mut self,
        function: &str,
        (version, ciphertext): (u64, String),
        changes: &mut Vec<MachineChange>,
    ) -> CommandResponse {
        let Ok(key) = function.parse::<FunctionKey>() else { return CommandResponse::NotFound };
        let current = self.functions.get(&key);
        let is_current = current.is_some_and(|entry| entry.version == version);
        let old =
            self.history.of(&key).iter().chain(current).find(|entry| entry.version == version);
        let Some(old) = old.filter(|old| settings::has_plaintext(&old.settings)).cloned() else {
            return CommandResponse::NotFound;
        };
        let mut settings =
            FunctionSettings { encrypted_secrets: ciphertext, ..(*old.settings).clone() };
        settings.secrets.values_mut().for_each(String::clear);
        // A snapshot's settings are validated when it is restored, so they must be valid here.
        if let Err(reason) = FunctionSettings::from_json(&settings.to_json()) {
            return CommandResponse::Rejected(reason.to_string());
        }
        let new = Arc::new(FunctionEntry { settings: Arc::new(settings), ..(*old).clone() });
        if is_current {
            self.registry_bytes += registry_bytes(&key, &new);
            self.registry_bytes -= registry_bytes(&key, &old);
            self.functions.insert(key.clone(), new.clone());
            changes.push(MachineChange::Function(key, Some(new)));
        } else {
            self.history.replace(&key, new.clone());
            changes.push(MachineChange::EarlierVersionReplaced(key, new));
        }
        Arc::make_mut(&mut self.secrets).awaits_erasure = true;
        CommandResponse::Done
    }

    /// Makes every node discard its log up to this entry.
    pub(super) fn erase_plaintext(&mut self) -> CommandResponse {
        if self.retained_versions().any(|(_, entry)| settings::has_plaintext(&entry.settings)) {
            return CommandResponse::Rejected("some secrets are not encrypted yet".into());
        }
        let table = Arc::make_mut(&mut self.secrets);
        (table.awaits_erasure, table.erase_through) = (false, self.applied);
        CommandResponse::Done
    }
}
