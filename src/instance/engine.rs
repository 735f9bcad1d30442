//! Configures the wasmtime engines: instance pools, copy-on-write images and fibers.

use std::hash::{Hash, Hasher};
use std::num::NonZeroUsize;

use faasm_rewrite::{MAX_WARM_TABLE_ELEMENTS, TRANSFORM_VERSION};
use faasm_wire::function::FunctionLimits;
use wasmtime::{
    Config, Enabled, Engine, InstanceAllocationStrategy, OptLevel, PoolingAllocationConfig,
    ProfilingStrategy,
};

use super::address_space::AddressLayout;
use super::inspection::stack::MAX_FRAMES;
use super::memory::stack_cache::StackCache;

/// The host page size that the warm pool requires, in bytes.
pub const WARM_PAGE_SIZE: usize = 4096;
/// The most pages that a free slot of the warm pool keeps resident: about what a small function
/// touches.
pub const MAX_RESIDENT_PAGES: usize = 32;
/// The slots of each pool for one worker. The pools serve short calls, of which few run at once, and
/// each of their stacks costs a system call when the node starts.
const SLOTS_PER_WORKER: usize = 64;
/// Even one worker has many calls that wait for their children.
const MIN_POOL_SLOTS: usize = 128;
/// At this size, the resident pages of the warm pool total at most 64 MiB.
pub const MAX_POOL_SLOTS: usize = 512;
/// Bytes of its table that a free slot of the cold pool keeps resident.
const RESIDENT_TABLE_BYTES: usize = 16 << 10;
/// The maximum size of a table in a pool. A large C++ program has about 20,000 elements.
pub const MAX_POOLED_TABLE_ELEMENTS: usize = 1 << 16;
// A table of the warm pool takes exactly the one page that stays resident.
const _: () = assert!(MAX_WARM_TABLE_ELEMENTS * size_of::<usize>() == WARM_PAGE_SIZE);
/// The limit on an instance's metadata, in bytes. A large library has tens of thousands of
/// functions and globals.
const MAX_INSTANCE_SIZE: usize = 4 << 20;
/// The depth of nested callbacks for which every slot has stacks. A host call that calls back into
/// its guest, for `malloc` for example, needs another stack, which the store then keeps.
pub const POOLED_CALLBACK_DEPTH: u32 = 2;
/// The stacks of a pool for deeper callbacks, which its users share.
pub const SPARE_STACKS: usize = 32;
/// Mappings an instance can need: two for its stack and the guard page, four for its memory (below
/// the image, the image, above it, the rest of the slot).
const MAPS_PER_INSTANCE: usize = 6;
/// Mappings reserved for the rest of the process: code, heaps, threads and regions mapped by
/// guests.
const SPARE_MAPS: usize = 4_000;
/// The Linux default, which is assumed if `vm.max_map_count` cannot be read.
const DEFAULT_MAX_MAP_COUNT: usize = 65_530;

/// The number of slots in each pool.
pub fn pool_slots(instances: usize, workers: usize) -> usize {
    (workers * SLOTS_PER_WORKER).clamp(MIN_POOL_SLOTS, MAX_POOL_SLOTS).min(instances)
}

/// The stacks of a pool in addition to one per slot.
fn callback_stacks(slots: usize) -> usize {
    slots * POOLED_CALLBACK_DEPTH as usize + SPARE_STACKS
}

/// The mappings that both pools take in addition to those of their instances: the stacks for
/// callbacks, and their guard pages.
pub fn pool_mappings(slots: usize) -> usize {
    2 * 2 * callback_stacks(slots)
}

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

/// Builds an engine with a pool. The address space must be ample.
pub fn build(
    kind: PoolKind,
    slots: usize,
    profiling: ProfilingStrategy,
) -> wasmtime::Result<Engine> {
    let count = u32::try_from(slots)?;
    let heaps = match kind {
        // The host cannot clean a GC heap.
        PoolKind::Warm => 0,
        PoolKind::Cold => count,
    };
    let mut pool = PoolingAllocationConfig::new();
    // This is only a counter, and libraries have their own limit.
    pool.total_core_instances(u32::MAX)
        // Each GC heap occupies a memory slot.
        .total_memories(count + heaps)
        .total_gc_heaps(heaps)
        .max_core_instance_size(MAX_INSTANCE_SIZE)
        .total_tables(count)
        .total_stacks(u32::try_from(slots + callback_stacks(slots))?)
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

    Engine::new(
        config().profiler(profiling).allocation_strategy(InstanceAllocationStrategy::Pooling(pool)),
    )
}

/// Builds the engine for modules with threads and for snapshots. It has no pool, because a shared
/// memory cannot be pooled, threads must not use up the slots of instances, and a snapshot replaces
/// the mappings of its memory. It also runs the instances that do not fit a slot or find none free,
/// and keeps up to `free_stacks` stacks for reuse.
pub fn build_without_pool(
    free_stacks: usize,
    profiling: ProfilingStrategy,
) -> wasmtime::Result<Engine> {
    Engine::new(
        config()
            .profiler(profiling)
            .shared_memory(true)
            .with_host_stack(StackCache::new(free_stacks)),
    )
}

/// Builds an engine that only compiles.
pub fn build_compiler() -> wasmtime::Result<Engine> {
    Engine::new(config().shared_memory(true))
}

/// The configuration that all engines share, so that they accept the same artifacts.
fn config() -> Config {
    let layout = AddressLayout::current();
    let mut config = Config::new();
    if layout.limit.is_some() {
        let (heap, heap_guard) = layout.heap();
        config
            .memory_guard_size(layout.memory_guard())
            .memory_reservation_for_growth(0)
            .gc_heap_reservation(heap)
            .gc_heap_guard_size(heap_guard)
            .gc_heap_reservation_for_growth(0)
            .gc_heap_may_move(false);
    }
    config
        .max_wasm_stack(layout.stack as usize)
        .wasm_backtrace_max_frames(NonZeroUsize::new(MAX_FRAMES))
        .async_stack_size(layout.fiber_stack())
        // Safepoints mark their slow paths with hints.
        .wasm_branch_hinting(true)
        .memory_init_cow(true)
        .memory_reservation(layout.memory)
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

    fn build(kind: PoolKind, slots: usize) -> wasmtime::Result<Engine> {
        super::build(kind, slots, ProfilingStrategy::None)
    }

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
    fn the_pools_grow_with_the_workers_and_not_with_the_instances() {
        assert_eq!([1, 4, 96].map(|workers| pool_slots(12_000, workers)), [128, 256, 512]);
        assert_eq!(pool_slots(5, 4), 5);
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
        assert_eq!(
            of(PoolKind::Cold, 1),
            fingerprint(&build_without_pool(1, ProfilingStrategy::None).unwrap())
        );
        assert_eq!(of(PoolKind::Cold, 1), fingerprint(&build_compiler().unwrap()));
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
        assert!(found >= Some(SPARE_STACKS), "{found:?}");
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
