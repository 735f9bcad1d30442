//! Configures the wasmtime engines: instance pools, copy-on-write images and fibers.

use std::hash::{Hash, Hasher};

use faasm_rewrite::{MAX_WARM_TABLE_ELEMENTS, TRANSFORM_VERSION};
use faasm_wire::function::FunctionLimits;
use wasmtime::{
    Config, Enabled, Engine, InstanceAllocationStrategy, OptLevel, PoolingAllocationConfig,
};

use super::memory::native_stack::{FIBER_STACK, GUEST_STACK};

/// The host page size that the warm pool requires, in bytes.
pub const WARM_PAGE_SIZE: usize = 4096;
/// The most pages that a free slot of the warm pool keeps resident: about what a small function
/// touches.
pub const MAX_RESIDENT_PAGES: usize = 32;
/// The size of the warm pool, whose resident pages total at most 128 MiB. Further instances use the
/// cold pool.
pub const WARM_SLOTS: usize = 1_024;
/// Bytes of its table that a free slot of the cold pool keeps resident.
const RESIDENT_TABLE_BYTES: usize = 16 << 10;
/// The maximum size of a table in a pool. A large C++ program has about 20,000 elements.
pub const MAX_POOLED_TABLE_ELEMENTS: usize = 1 << 16;
// A table of the warm pool takes exactly the one page that stays resident.
const _: () = assert!(MAX_WARM_TABLE_ELEMENTS * size_of::<usize>() == WARM_PAGE_SIZE);
/// The limit on an instance's metadata, in bytes. A large library has tens of thousands of
/// functions and globals.
const MAX_INSTANCE_SIZE: usize = 4 << 20;
/// Stacks in addition to one per instance. A host call that calls back into its guest (for
/// `malloc`) needs a second stack for a few microseconds.
const SPARE_STACKS: u32 = 256;
/// The maximum number of libraries loaded by all instances on a node.
pub const MAX_NODE_LIBRARIES: u32 = 8_192;
/// Extra instances for libraries, which leave their budget shortly before they are dropped.
const SPARE_LIBRARIES: u32 = 1_024;
/// The maximum number of live instances that can throw exceptions, each of which needs a GC heap.
const MAX_THROWING: u32 = 512;
/// Mappings an instance can need: two for its stack and the guard page, four for its memory (below
/// the image, the image, above it, the rest of the slot).
const MAPS_PER_INSTANCE: usize = 6;
/// Mappings reserved for the rest of the process: code, heaps, threads and regions mapped by
/// guests.
const SPARE_MAPS: usize = 4_000;
/// The Linux default, which is assumed if `vm.max_map_count` cannot be read.
const DEFAULT_MAX_MAP_COUNT: usize = 65_530;

/// Limits the configured number of instances to what `vm.max_map_count` allows, but not below one.
pub fn capacity(configured: usize, max_map_count: usize) -> usize {
    configured.min(max_map_count.saturating_sub(SPARE_MAPS) / MAPS_PER_INSTANCE).max(1)
}

/// The number of value windows that may be mapped alongside `instances`. Each window takes two
/// mappings, because it splits the memory that contains it. Half of the spare mappings stay
/// reserved, and the cap ensures that thousands of instances can always start.
pub fn max_windows(instances: usize, max_map_count: usize) -> usize {
    let available =
        max_map_count.saturating_sub(instances * MAPS_PER_INSTANCE + SPARE_MAPS / 2) / 2;
    available.min(max_map_count / MAPS_PER_INSTANCE)
}

/// The kernel's limit on mappings of one process.
pub fn max_map_count() -> usize {
    std::fs::read_to_string("/proc/sys/vm/max_map_count")
        .ok()
        .and_then(|text| text.trim().parse().ok())
        .unwrap_or(DEFAULT_MAX_MAP_COUNT)
}

/// Determines what the free slots of an engine's pool keep resident.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PoolKind {
    /// Slots keep the pages that a small function touches, which `memory::reset` resets. For
    /// programs that [`faasm_rewrite`] admits.
    Warm,
    /// Slots return all pages to the kernel. For all other programs, and for libraries.
    Cold,
}

pub fn supports_warm_pool() -> bool {
    PoolingAllocationConfig::is_pagemap_scan_available()
        && rustix::param::page_size() == WARM_PAGE_SIZE
}

/// Builds an engine whose pool holds this many instances.
pub fn build(kind: PoolKind, instances: usize) -> wasmtime::Result<Engine> {
    let count = u32::try_from(instances).unwrap_or(u32::MAX);
    let throwing = match kind {
        // The host cannot clean a GC heap.
        PoolKind::Warm => 0,
        PoolKind::Cold => count.min(MAX_THROWING),
    };
    let mut pool = PoolingAllocationConfig::new();
    pool.total_core_instances(count.saturating_add(MAX_NODE_LIBRARIES + SPARE_LIBRARIES))
        // Each GC heap occupies a memory slot.
        .total_memories(count.saturating_add(throwing))
        .total_gc_heaps(throwing)
        .max_core_instance_size(MAX_INSTANCE_SIZE)
        .total_tables(count)
        .total_stacks(count.saturating_add(SPARE_STACKS))
        .max_memory_size(usize::try_from(FunctionLimits::MAX_MEMORY).unwrap_or(usize::MAX))
        .table_elements(MAX_POOLED_TABLE_ELEMENTS);
    // Tables are cleared by overwriting them.
    match kind {
        PoolKind::Warm => pool
            .table_elements(MAX_WARM_TABLE_ELEMENTS)
            .table_keep_resident(WARM_PAGE_SIZE)
            // One page more than `memory::reset` leaves, so that wasmtime never finds too many.
            .linear_memory_keep_resident((MAX_RESIDENT_PAGES + 1) * WARM_PAGE_SIZE)
            .pagemap_scan(Enabled::Yes),
        PoolKind::Cold => pool.table_keep_resident(RESIDENT_TABLE_BYTES),
    };

    Engine::new(config().allocation_strategy(InstanceAllocationStrategy::Pooling(pool)))
}

/// Builds the engine for modules with threads and for snapshots. It has no pool, because a shared
/// memory cannot be pooled, threads must not use up the slots of instances, and a snapshot replaces
/// the mappings of its memory. It also runs the modules that do not fit a slot.
pub fn build_without_pool() -> wasmtime::Result<Engine> {
    Engine::new(config().shared_memory(true))
}

/// The configuration that all engines share, so that they accept the same artifacts.
fn config() -> Config {
    let mut config = Config::new();
    config
        .max_wasm_stack(GUEST_STACK)
        .async_stack_size(FIBER_STACK)
        // Safepoints mark their slow paths with hints.
        .wasm_branch_hinting(true)
        .memory_init_cow(true)
        .memory_reservation(FunctionLimits::MAX_MEMORY)
        .memory_may_move(false)
        .cranelift_opt_level(OptLevel::Speed)
        // Atomic instructions are sound on an unshared memory, and guests need them for regions
        // that other instances also map.
        .wasm_threads(true)
        .wasm_exceptions(true)
        .wasm_simd(true)
        .wasm_wide_arithmetic(true)
        .wasm_bulk_memory(true);
    config
}

/// Identifies the artifacts that this engine produces and accepts. It is equal on nodes with the
/// same build and CPU.
pub fn fingerprint(engine: &Engine) -> u64 {
    let mut hasher = xxhash_rust::xxh3::Xxh3::new();
    engine.precompile_compatibility_hash().hash(&mut hasher);
    TRANSFORM_VERSION.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use wasmtime::{Instance, Module, Ref, Store};

    use super::*;
    use crate::memory::native_stack;

    fn compile(engine: &Engine, text: &str) -> Module {
        Module::new(engine, wat::parse_str(text).unwrap()).unwrap()
    }

    #[test]
    fn instances_are_lowered_to_what_the_kernel_can_map() {
        assert_eq!(capacity(12_000, 262_144), 12_000);
        assert_eq!(capacity(12_000, 65_530), 10_255);
        assert_eq!(capacity(12_000, 0), 1);
    }

    #[test]
    fn windows_leave_mappings_to_instances_and_to_the_rest() {
        assert_eq!(max_windows(12_000, 262_144), 43_690);
        assert_eq!(max_windows(64, 65_530), 10_921);
        assert_eq!(max_windows(capacity(12_000, 65_530), 65_530), 1_000);
        assert_eq!(max_windows(12_000, 0), 0);
    }

    #[test]
    fn equal_engines_have_equal_fingerprints() {
        let of = |kind, instances| fingerprint(&build(kind, instances).unwrap());
        assert_eq!(of(PoolKind::Cold, 1), of(PoolKind::Cold, 2));
        assert_eq!(of(PoolKind::Cold, 1), of(PoolKind::Warm, 1));
        assert_eq!(of(PoolKind::Cold, 1), fingerprint(&build_without_pool().unwrap()));
    }

    /// Data is certain to be gone only if its page was returned to the kernel or overwritten.
    #[test]
    fn nothing_stays_in_a_free_slot_of_the_cold_pool() {
        let engine = build(PoolKind::Cold, 1).unwrap();
        let text = "(module (memory 1) (func $fill
            (memory.fill (i32.const 0) (i32.const 7) (i32.const 65536))) (start $fill))";
        let mut store = Store::new(&engine, ());
        Instance::new(&mut store, &compile(&engine, text), &[]).unwrap();
        drop(store);
        let pool = engine.pooling_allocator_metrics().unwrap();
        assert_eq!((pool.unused_warm_memories(), pool.unused_memory_bytes_resident()), (1, 0));
    }

    #[test]
    fn the_next_instance_has_an_empty_table() {
        for (kind, size) in [(PoolKind::Cold, 9_999), (PoolKind::Warm, MAX_WARM_TABLE_ELEMENTS)] {
            let engine = build(kind, 1).unwrap();
            let instantiate = |text: &str| {
                let mut store = Store::new(&engine, ());
                let module = compile(&engine, text);
                let instance = Instance::new(&mut store, &module, &[]).unwrap();
                (store, instance)
            };
            instantiate(&format!(
                "(module (table {size} funcref) (elem declare func $fill) (start $fill) (func $fill
                    (table.fill (i32.const 0) (ref.func $fill) (i32.const {size}))))"
            ));
            let (mut store, empty) =
                instantiate(&format!(r#"(module (table (export "t") {size} funcref))"#));
            let table = empty.get_table(&mut store, "t").unwrap();
            for at in 0..size as u64 {
                assert!(matches!(table.get(&mut store, at), Some(Ref::Func(None))), "{at}");
            }
        }
    }

    #[test]
    fn the_stacks_of_a_pool_are_found_among_the_mappings() {
        let _engine = build(PoolKind::Cold, 1).unwrap();
        // Concurrent tests unmap their pools, which makes an attempt fail.
        let found = (0..20).find_map(|_| native_stack::disable_huge_pages().ok());
        assert!(found >= Some(SPARE_STACKS as usize), "{found:?}");
    }

    /// A GC heap would occupy a slot that `memory::reset` cannot reach.
    #[test]
    fn the_warm_pool_has_no_gc_heaps() {
        let engine = build(PoolKind::Warm, 1).unwrap();
        for part in ["(tag $t) (func (throw $t))", "(table 1 externref)"] {
            let module = compile(&engine, &format!("(module {part})"));
            assert!(Instance::new(Store::new(&engine, ()), &module, &[]).is_err(), "{part}");
        }
    }
}
