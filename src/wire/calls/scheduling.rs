//! What a caller can tell the scheduler about a call: its reservations, its data and its batch.

use faasm_types::id::NodeId;
use serde::{Deserialize, Serialize};

use crate::calls::cpus::Cpus;
use crate::settings_error::InvalidSettings;
use crate::state::shards::MAX_KEY;

/// Maximum length of a batch label, in bytes.
pub const MAX_BATCH_LABEL: usize = 256;
/// Maximum number of nodes in [`Near::Object`].
pub const MAX_NEAR_HOLDERS: usize = 8;

/// The data near which a call prefers to run. It is a hint: the data need not exist.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
#[serde(rename_all = "lowercase")]
pub enum Near {
    /// The value of the call's user with this key.
    Value(String),
    /// An object of `len` bytes, as its reference describes it.
    Object { holders: Vec<NodeId>, len: u64 },
}

/// The scheduling options of one call. Its children do not inherit them.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
#[serde(default)]
pub struct SchedulingOptions {
    /// The cores to reserve, instead of the function's setting.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpus: Option<Cpus>,
    /// The bytes of memory to reserve, instead of the function's setting.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reserve_memory: Option<u64>,
    /// The bytes that the calls of its batch are expected to use, before any has been observed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_estimate: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub near: Option<Near>,
    /// Groups root calls of one function into a batch, or divides a parent's children into several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch: Option<String>,
}

impl SchedulingOptions {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Checks the sizes of options that came from a client or a guest.
    pub fn validate(&self) -> Result<(), InvalidSettings> {
        let check = |what, len, max| match (1..=max).contains(&len) {
            true => Ok(()),
            false => Err(InvalidSettings::Length { what, len, max }),
        };
        if let Some(label) = &self.batch {
            check("the batch label", label.len(), MAX_BATCH_LABEL)?;
        }
        match &self.near {
            Some(Near::Value(key)) => check("the key in `near`", key.len(), MAX_KEY),
            Some(Near::Object { holders, .. }) => {
                check("the list of the object's holders", holders.len(), MAX_NEAR_HOLDERS)
            }
            None => Ok(()),
        }
    }
}
