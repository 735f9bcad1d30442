//! The settings with which the MPI tests delay and reorder the messages between nodes.

use faasm::net::Reordering;
use faasm_harness::{seed, setting};

/// The share of time that keeps the cost of the delays small in every test.
pub const LIGHT: u32 = 5;

/// Announces the seed, and returns the settings. The environment can override `percent`.
pub fn settings(percent: u32) -> Reordering {
    let percent = setting("FAASM_REORDER_PERCENT").map_or(Ok(percent), u32::try_from);
    let percent = percent.expect("FAASM_REORDER_PERCENT should fit in 32 bits");
    Reordering { seed: seed("FAASM_REORDER_SEED"), percent }
}
