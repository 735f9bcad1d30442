//! Divides the address space between the node and its guests, and sizes their reservations.

use std::sync::LazyLock;

use faasm_wire::function::FunctionLimits;
use rustix::process::{Resource, getrlimit};

const MIB: u64 = 1 << 20;
/// The smallest address space that is not rationed. The largest pools take a fifth of it.
const AMPLE_BYTES: u64 = 32 << 40;
/// The smallest address space of a 64-bit kernel. An emulator may place the stack far below its top.
const MIN_HARDWARE_BYTES: u64 = 1 << 39;
/// Memories shrink until this many fit, or two for each core if that is more.
const WANTED_MEMORIES: u64 = 16;
/// Memories shrink below this size, which Python with a few packages needs, only until
/// [`MIN_MEMORIES`] fit.
const USEFUL_MEMORY: u64 = 256 * MIB;
const MIN_MEMORIES: u64 = 8;
/// The smallest memory, and the unit of larger ones. It holds the default C stack.
const MEMORY_UNIT: u64 = 16 * MIB;
/// Linux's default for a main thread.
const MIN_STACK: u64 = 8 * MIB;
/// The size of a memory divided by that of a stack, between the bounds of the latter.
const MEMORY_PER_STACK: u64 = 32;
/// The guard of a 4 GiB memory, which is wasmtime's default. Smaller offsets need no bounds check.
const LARGE_GUARD: u64 = 32 * MIB;
/// The guard of a memory whose accesses are checked anyway, and of an exception heap.
const SMALL_GUARD: u64 = 64 << 10;
/// Bytes of a fiber's stack that are reserved for host calls, in addition to the guest's stack. A
/// debug build needs most of it to print a panic.
pub const STACK_MARGIN: usize = 256 << 10;

/// The address space that each part of an instance reserves. All sizes are in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AddressLayout {
    /// The size of the process's address space, unless it is ample.
    pub limit: Option<u64>,
    /// The size to which a memory can grow.
    pub memory: u64,
    /// The part of a fiber's stack that the guest may use.
    pub stack: u64,
}

impl AddressLayout {
    /// The layout of this process. It never changes, because compiled code depends on it.
    pub fn current() -> &'static Self {
        static CURRENT: LazyLock<AddressLayout> = LazyLock::new(|| {
            let cores = faasm_util::cores::available();
            AddressLayout::new(address_space_size(), cores as u64)
        });
        &CURRENT
    }

    fn new(size: u64, cores: u64) -> Self {
        let full = Self {
            limit: (size < AMPLE_BYTES).then_some(size),
            memory: FunctionLimits::MAX_MEMORY,
            stack: FunctionLimits::MAX_STACK,
        };
        let Some(guests) = full.share() else { return full };
        let wanted = guests / WANTED_MEMORIES.max(2 * cores);
        let memory = wanted.max(USEFUL_MEMORY.min(guests / MIN_MEMORIES));
        let memory = (memory / MEMORY_UNIT * MEMORY_UNIT).clamp(MEMORY_UNIT, full.memory);
        let stack = (memory / MEMORY_PER_STACK).clamp(MIN_STACK, full.stack);
        Self { memory, stack, ..full }
    }

    /// The part of a limited address space that guests may reserve. The node itself gets as much.
    pub fn share(&self) -> Option<u64> {
        self.limit.map(|limit| limit / 2)
    }

    /// The size of the inaccessible range on each side of a memory.
    pub fn memory_guard(&self) -> u64 {
        if self.memory == FunctionLimits::MAX_MEMORY { LARGE_GUARD } else { SMALL_GUARD }
    }

    /// The size and the guard of an exception heap, if the address space is limited.
    pub fn heap(&self) -> (u64, u64) {
        (self.stack, SMALL_GUARD)
    }

    pub fn fiber_stack(&self) -> usize {
        self.stack as usize + STACK_MARGIN
    }

    /// What a thread reserves: a stack and an exception heap.
    pub fn thread_bytes(&self) -> u64 {
        let (heap, guard) = self.heap();
        self.fiber_stack() as u64 + heap + 2 * guard
    }

    /// What an instance reserves: its memories, its main thread and a stack for callbacks.
    pub fn instance_bytes(&self, memories: u32) -> u64 {
        let memory = self.memory + 2 * self.memory_guard();
        u64::from(memories) * memory + self.thread_bytes() + self.fiber_stack() as u64
    }

    /// The number of instances with one memory that fit into a limited address space.
    pub fn instances(&self) -> Option<usize> {
        self.share().map(|share| (share / self.instance_bytes(1)) as usize)
    }
}

fn address_space_size() -> u64 {
    // The kernel puts this string at the top of the address space, which has only 39 bits on some
    // ARM systems.
    let top = rustix::param::linux_execfn().as_ptr().addr() as u64;
    let hardware = top.checked_next_power_of_two().unwrap_or(u64::MAX).max(MIN_HARDWARE_BYTES);
    // The limit on data counts the writable part of the address space, touched or not.
    let limits = [Resource::As, Resource::Data].map(|resource| getrlimit(resource).current);
    limits.into_iter().flatten().fold(hardware, u64::min)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn memories_and_stacks_shrink_with_the_address_space() {
        for (size, cores, memory_mib, stack_mib, instances) in [
            (128 << 40, 8, 4096, 64, None),
            (512 * GIB, 8, 4096, 64, Some(60)),
            (512 * GIB, 64, 2048, 64, Some(116)),
            (32 * GIB, 8, 1024, 32, Some(14)),
            (8 * GIB, 128, 256, 8, Some(14)),
            (4 * GIB, 2, 256, 8, Some(7)),
            (2 * GIB, 2, 128, 8, Some(6)),
            (0, 2, 16, 8, Some(0)),
        ] {
            let layout = AddressLayout::new(size, cores);
            assert_eq!(
                (layout.memory / MIB, layout.stack / MIB, layout.instances()),
                (memory_mib, stack_mib, instances),
                "{size} bytes and {cores} cores"
            );
        }
    }
}
