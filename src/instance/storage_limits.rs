//! The limits on a module's memories and tables, and whether they fit a slot of the pools. Pure.

use wasmtime::ResourcesRequired;

use super::engine::MAX_POOLED_TABLE_ELEMENTS;

/// Each memory reserves 4 GiB of address space.
const MAX_MEMORIES: u32 = 4;
const MAX_TABLES: u32 = 16;
/// Filling or copying a table cannot be preempted.
pub const MAX_TABLE_ELEMENTS: u64 = 1 << 20;
/// Every thread has its own copy of the tables, which is not charged to the call.
const MAX_THREAD_TABLE_ELEMENTS: u64 = 1 << 17;

#[derive(Debug, thiserror::Error)]
#[error("it has {count} {what}, but the limit is {limit}")]
pub struct StorageLimitError {
    what: &'static str,
    count: u64,
    limit: u64,
}

pub fn check(required: &ResourcesRequired, has_threads: bool) -> Result<(), StorageLimitError> {
    let max_elements = match has_threads {
        true => MAX_THREAD_TABLE_ELEMENTS / u64::from(required.num_tables.max(1)),
        false => MAX_TABLE_ELEMENTS,
    };
    for (what, count, limit) in [
        ("memories", required.num_memories.into(), MAX_MEMORIES.into()),
        ("tables", required.num_tables.into(), MAX_TABLES.into()),
        ("elements in a table", required.max_initial_table_size.unwrap_or(0), max_elements),
    ] {
        if count > limit {
            return Err(StorageLimitError { what, count, limit });
        }
    }
    Ok(())
}

pub fn fits_pool(required: &ResourcesRequired) -> bool {
    required.num_memories <= 1
        && required.num_tables <= 1
        && required.max_initial_table_size.unwrap_or(0) <= MAX_POOLED_TABLE_ELEMENTS as u64
}
