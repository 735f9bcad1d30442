//! What a node knows about secrets: its replica of the table, its keys, and decrypted functions.

use std::sync::Arc;

use arc_swap::ArcSwap;
use dashmap::DashMap;
use faasm_types::id::FunctionKey;
use faasm_wire::function::FunctionEntry;
use tokio::sync::Notify;

use super::error::SecretError;
use super::keyring::Keyring;
use super::settings;
use super::table::SecretTable;

#[derive(Default)]
pub struct LocalSecrets {
    pub keyring: Keyring,
    table: ArcSwap<SecretTable>,
    /// Wakes the task that fetches keys.
    pub(super) table_changed: Notify,
    /// Held while this node creates a key.
    pub(super) key_creation: tokio::sync::Mutex<()>,
    /// The version of each function that ran here last.
    resolved: DashMap<FunctionKey, ResolvedFunction>,
}

/// An entry with its secrets decrypted, valid for exactly one stored entry and one table.
struct ResolvedFunction {
    stored: Arc<FunctionEntry>,
    table: Arc<SecretTable>,
    entry: Arc<FunctionEntry>,
}

impl LocalSecrets {
    pub fn table(&self) -> Arc<SecretTable> {
        self.table.load_full()
    }

    pub fn set_table(&self, table: Arc<SecretTable>) {
        self.table.store(table);
        self.resolved.clear();
        self.table_changed.notify_one();
    }

    /// Drops the decrypted secrets of a function that was deleted.
    pub fn forget(&self, key: &FunctionKey) {
        self.resolved.remove(key);
    }

    pub(super) fn resolve(
        &self,
        key: &FunctionKey,
        stored: &Arc<FunctionEntry>,
    ) -> Result<Arc<FunctionEntry>, SecretError> {
        let table = self.table.load();
        if let Some(cached) = self.resolved.get(key)
            && Arc::ptr_eq(&cached.stored, stored)
            && Arc::ptr_eq(&cached.table, &table)
        {
            return Ok(cached.entry.clone());
        }
        let settings =
            settings::resolve(&self.keyring, &table, key.user.as_str(), &stored.settings)?;
        let entry = Arc::new(FunctionEntry { settings: Arc::new(settings), ..(**stored).clone() });
        let (stored, table) = (stored.clone(), Arc::clone(&table));
        self.resolved.insert(key.clone(), ResolvedFunction { stored, table, entry: entry.clone() });
        Ok(entry)
    }
}
