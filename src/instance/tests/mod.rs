//! Tests of the running component, with a fake of the calls component.

mod snapshots;
mod support;

mod actor_host;
mod actor_mappings;
mod actor_memory;
mod actors;
mod basics;
mod checkpoints;
mod faasm_compat;
mod failures;
mod fairness;
mod gemm;
mod leftovers;
mod limits;
mod loading;
mod memory_waits;
mod pinning;
mod pools;
mod resident;
mod reuse;
mod scheduling;
mod settings;
mod sharing;
mod storage_limits;
mod table;
mod wasi;
