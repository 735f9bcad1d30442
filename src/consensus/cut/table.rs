//! The replicated table.

use faasm_wire::consensus::cut::CutPhase;
use serde::{Deserialize, Serialize};

use crate::rejection::InvalidMetadata;

#[derive(Serialize, Deserialize, Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CutTable {
    /// The id of the latest cut, or 0.
    pub latest: u64,
    /// Set while that is open.
    pub(super) open: Option<OpenCut>,
}

#[derive(Serialize, Deserialize, Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct OpenCut {
    pub node: u64,
    pub token: u64,
    pub phase: CutPhase,
}

impl CutTable {
    /// The phase of the latest cut, unless it is closed.
    pub fn phase(self) -> Option<CutPhase> {
        self.open.map(|cut| cut.phase)
    }

    pub(crate) fn to_section(self) -> Option<Vec<u8>> {
        let encode = || serde_json::to_vec(&self).expect("the table has only numbers");
        (self != Self::default()).then(encode)
    }

    pub(crate) fn from_section(bytes: &[u8]) -> Result<Self, InvalidMetadata> {
        serde_json::from_slice(bytes).map_err(|error| InvalidMetadata::Section("cut table", error))
    }
}
