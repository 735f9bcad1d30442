//! Captures and restores an instance's state, apart from the contents of its memory.

use std::ops::Range;
use std::sync::atomic::Ordering;

use faasm_rewrite::exports;
use faasm_util::memfd::PAGE;
use wasmtime::{Global, Instance, Result, Store};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::format::{InstanceMetadata, StateFormatError};
use crate::InstanceState;
use crate::host::wasi::descriptors::OpenFile;
use crate::host::wasi::process::cpu_time_ns;
use crate::memory::image::{exclusive_memory, restore_region};
use crate::memory::regions::RegionKind;
use crate::module::ReadyModule;
use crate::snapshots::{FunctionSnapshot, from_bits, grow_uncharged, mutable_globals, to_bits};
use crate::termination::abort_call;

/// The host's access to the globals of one instance.
pub struct MetadataAccess {
    base: u64,
    globals: Vec<(u32, Global)>,
    /// The lower bound of the C stack and the stack pointer, if the program declares them.
    stack: Option<(Global, Global)>,
}

impl MetadataAccess {
    pub fn new(
        store: &mut Store<InstanceState>,
        module: &ReadyModule,
        instance: Instance,
        snapshot: Option<&FunctionSnapshot>,
    ) -> Result<Self> {
        // A snapshot is identified by its time, because its hash changes with its encryption key.
        let taken_ns = snapshot.map_or(0, |snapshot| snapshot.monotonic_ns);
        let base = xxh3_64_with_seed(&store.data().call.entry.wasm.0, taken_ns);
        let globals = match module.exports.snapshot {
            Some(_) => mutable_globals(store, module, instance)?,
            None => Vec::new(),
        };
        let mut global = |name| instance.get_global(&mut *store, name);
        let stack = global(exports::STACK_LOW).zip(global(exports::STACK_POINTER));
        Ok(Self { base, globals, stack })
    }

    pub fn capture(&self, store: &mut Store<InstanceState>) -> Result<InstanceMetadata> {
        if let Some(handle) = store.data_mut().memory_handle.take() {
            handle.close();
        }
        let mut globals = Vec::with_capacity(self.globals.len());
        for (index, global) in &self.globals {
            globals.push((*index, to_bits(global.get(&mut *store))?));
        }
        let memory_size = exclusive_memory(store)?.len() as u64;
        let state = store.data();
        let added = state.wasi.table.iter().filter(|(fd, open)| !open.is_initial(*fd));
        Ok(InstanceMetadata {
            base: self.base,
            memory_size,
            thread_stacks: state.memory_account.thread_stacks(),
            is_heap_initialized: state.is_heap_initialized,
            globals,
            free_ranges: state.regions.free_ranges().to_vec(),
            mappings: state.regions.private_ranges().collect(),
            program_break: state.program_break,
            descriptors: added.map(|(fd, open)| (fd, state.is_actor_signal(open))).collect(),
            ..capture_portable(state)
        })
    }

    /// Restores what [`restore_portable`] does not, in an instance that has not run yet.
    pub async fn restore(
        &self,
        store: &mut Store<InstanceState>,
        metadata: &InstanceMetadata,
    ) -> Result<()> {
        if metadata.base != self.base {
            return Err(StateFormatError::OtherBase.into());
        }
        restore_size(store, metadata).await?;
        for (index, global) in &self.globals {
            // Which unused globals are pruned may differ between releases.
            if let Ok(at) = metadata.globals.binary_search_by_key(index, |(index, _)| *index) {
                let value = from_bits(metadata.globals[at].1, global.get(&mut *store))?;
                global.set(&mut *store, value)?;
            }
        }
        let state = store.data_mut();
        state.is_heap_initialized = metadata.is_heap_initialized;
        for (fd, is_signal) in &metadata.descriptors {
            let open = if *is_signal { state.actor().signal.open() } else { OpenFile::stale() };
            state.wasi.table.replace(open, *fd).map_err(|_| StateFormatError::Damaged)?;
        }
        Ok(())
    }

    /// The parts of the memory that hold state, in whole WebAssembly pages: all except the free
    /// ranges, the unused C stack and what lies above the program break.
    pub fn live_ranges(
        &self,
        store: &mut Store<InstanceState>,
        metadata: &InstanceMetadata,
    ) -> Vec<Range<usize>> {
        let mut read =
            |global: Global| Some(u64::from(global.get(&mut *store).i32()?.cast_unsigned()));
        let stack = self.stack.and_then(|(low, pointer)| {
            Some(read(low)?.next_multiple_of(PAGE)..read(pointer)? / PAGE * PAGE)
        });
        let size = metadata.memory_size;
        let mut gaps = metadata.free_ranges.clone();
        gaps.extend(stack.filter(|stack| !stack.is_empty() && stack.end <= size));
        let above_break =
            metadata.program_break.map(|it| it.current.next_multiple_of(PAGE)..it.region().end);
        gaps.extend(above_break);
        gaps.sort_by_key(|gap| gap.start);
        gaps.push(size..size);
        let (mut ranges, mut start) = (Vec::new(), 0);
        for gap in gaps {
            if start < gap.start {
                ranges.push(start as usize..gap.start as usize);
            }
            start = start.max(gap.end);
        }
        ranges
    }
}

/// Captures the part that does not depend on the module, and so survives an upgrade.
pub fn capture_portable(state: &InstanceState) -> InstanceMetadata {
    InstanceMetadata {
        monotonic_ns: state.clock.get_or_init(|| state.host.clock()).monotonic(),
        monotonic_offset_ns: state.control.monotonic_offset_ns.load(Ordering::Relaxed),
        cpu_time_ns: cpu_time_ns(state),
        next_child: state.host.next_child_handle(),
        next_http_request: state.network.next_http_handle(),
        alarm_input: state.activation.as_ref().map(|actor| actor.alarm_input.clone()),
        ..InstanceMetadata::default()
    }
}

pub fn restore_portable(state: &mut InstanceState, metadata: &InstanceMetadata) {
    let clock = state.host.clock();
    clock.observe_monotonic(metadata.monotonic_ns);
    // The user's clock starts again in a cluster that was restored from a backup.
    let behind = metadata.monotonic_ns.saturating_sub(clock.monotonic());
    let offset = metadata.monotonic_offset_ns.saturating_add(behind);
    state.control.monotonic_offset_ns.store(offset, Ordering::Relaxed);
    state.control.earlier_cpu_time_ns.store(metadata.cpu_time_ns, Ordering::Relaxed);
    state.host.set_next_child_handle(metadata.next_child);
    state.actor().alarm_input = metadata.alarm_input.clone().unwrap_or_default();
    state.network.first_http_handle = metadata.next_http_request.max(0);
}

/// Grows the memory, charges for the part that is in use, and restores the regions.
async fn restore_size(store: &mut Store<InstanceState>, metadata: &InstanceMetadata) -> Result<()> {
    let total = |ranges: &[Range<u64>]| ranges.iter().map(|it| it.end - it.start).sum::<u64>();
    let size = exclusive_memory(store)?.len() as u64;
    let growth = metadata.memory_size.checked_sub(size).ok_or(StateFormatError::Damaged)?;
    let state = store.data_mut();
    let above_break = metadata.program_break.map_or(0, |it| it.region().end - it.current);
    let unused = total(&metadata.free_ranges) + above_break;
    let private = (growth + total(state.regions.free_ranges())).saturating_sub(unused);
    state.memory_account.restore_thread_stacks(metadata.thread_stacks);
    if !(state.wait_for_growth(private).await && state.memory_account.add_private(private)) {
        let denial = state.memory_account.last_denial().expect("a failure records its denial");
        return Err(abort_call(denial.error()));
    }
    grow_uncharged(store, growth / PAGE).await.ok_or(StateFormatError::Damaged)?;
    store.data_mut().regions.release_all();
    let mappings = metadata.mappings.iter().map(|range| (range.clone(), RegionKind::Private));
    let program_break = metadata.program_break.map(|it| (it.region(), RegionKind::Break));
    for (range, kind) in mappings.chain(program_break) {
        restore_region(store, range, kind)?;
    }
    store.data_mut().program_break = metadata.program_break;
    let regions = &mut store.data_mut().regions;
    metadata.free_ranges.iter().for_each(|range| regions.add_range(range.clone()));
    Ok(())
}
