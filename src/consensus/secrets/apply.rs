//! Applies the commands on secrets to the state machine.

use std::sync::Arc;

use faasm_types::id::FunctionKey;
use faasm_wire::consensus::CommandResponse;
use faasm_wire::consensus::secrets::SecretCommand;

use super::table::StoredSecret;
use crate::machine::{MachineChange, StateMachine};

/// How many of the functions that use a secret an error names.
const MAX_NAMED_FUNCTIONS: usize = 10;

impl StateMachine {
    pub(crate) fn apply_secret_command(
        &mut self,
        json: &str,
        changes: &mut Vec<MachineChange>,
    ) -> CommandResponse {
        let response = match serde_json::from_str(json) {
            Err(error) => CommandResponse::Rejected(format!("invalid command on secrets: {error}")),
            Ok(SecretCommand::AddKey { previous, id }) => {
                match Arc::make_mut(&mut self.secrets).add_key(previous, id) {
                    true => CommandResponse::Done,
                    false => CommandResponse::Rejected("another node has added a key".into()),
                }
            }
            Ok(SecretCommand::Put { user, name, ciphertext, updated_ms }) => {
                self.put_secret(&user, &name, StoredSecret { ciphertext, updated_ms })
            }
            Ok(SecretCommand::Remove { user, name, force }) => {
                self.remove_secret(&user, &name, force)
            }
            Ok(SecretCommand::EncryptInline { function, version, ciphertext }) => {
                self.encrypt_inline_secrets(&function, (version, ciphertext), changes)
            }
            Ok(SecretCommand::ErasePlaintext) => self.erase_plaintext(),
        };
        if response == CommandResponse::Done {
            changes.push(MachineChange::Secrets(self.secrets.clone()));
        }
        response
    }

    fn put_secret(&mut self, user: &str, name: &str, secret: StoredSecret) -> CommandResponse {
        // As for functions, an admin may use a user name that has no account.
        if let Err(error) = FunctionKey::new(user, name) {
            return CommandResponse::Rejected(error.to_string());
        }
        match Arc::make_mut(&mut self.secrets).put(user, name, secret) {
            Ok(()) => CommandResponse::Done,
            Err(limit) => CommandResponse::OverQuota(format!(
                "quota exceeded: {limit}; remove unused ones with `faasm secret rm`"
            )),
        }
    }

    fn remove_secret(&mut self, user: &str, name: &str, force: bool) -> CommandResponse {
        if self.secrets.get(user, name).is_none() {
            return CommandResponse::NotFound;
        }
        let own = self.functions.iter().filter(|(key, _)| key.user.as_str() == user);
        let mut users: Vec<String> = own
            .filter(|(_, entry)| entry.settings.secret_refs.values().any(|used| used == name))
            .map(|(key, _)| key.to_string())
            .collect();
        if force || users.is_empty() {
            Arc::make_mut(&mut self.secrets).remove(user, name);
            return CommandResponse::Done;
        }
        if users.len() > MAX_NAMED_FUNCTIONS {
            let others = users.split_off(MAX_NAMED_FUNCTIONS).len();
            users.push(format!("and {others} more"));
        }
        CommandResponse::Rejected(format!(
            "secret {user}/{name} is used by {}; remove the references first, or add --force, \
             after which their calls fail until the secret is set again",
            users.join(", ")
        ))
    }

    /// Removes the secrets of a user who was removed.
    pub(crate) fn remove_secrets_of(&mut self, user: &str, changes: &mut Vec<MachineChange>) {
        if Arc::make_mut(&mut self.secrets).remove_user(user) {
            changes.push(MachineChange::Secrets(self.secrets.clone()));
        }
    }
}
