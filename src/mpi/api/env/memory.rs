//! `MPI_Alloc_mem` and `MPI_Free_mem`, which use the program's own allocator.

use crate::mpi::constants as c;
use crate::mpi::context::{CallArguments, CallContext};
use crate::mpi::dispatch::{HandlerTable, waits};
use crate::mpi::error::{Result, error};

use super::info::InfoHints;

pub const TABLE: HandlerTable = &[("MPI_Alloc_mem", waits!(alloc)), ("MPI_Free_mem", waits!(free))];

/// The alignment that the program's `malloc` guarantees.
const DEFAULT_ALIGNMENT: u32 = 16;
/// The largest alignment that a hint may request.
const MAX_ALIGNMENT: u32 = 1 << 20;

async fn alloc(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let out_of_memory =
        |size: i64| error(c::MPI_ERR_NO_MEM, format!("failed to allocate {size} bytes"));
    if args.int(0) < 0 {
        return error(c::MPI_ERR_ARG, "`size` is negative");
    }
    let align = alignment(&super::info::hints(cx, args.i32(1))?);
    let padding = if align > DEFAULT_ALIGNMENT { align } else { 0 };
    let size = u32::try_from(args.int(0)).ok().and_then(|size| size.max(1).checked_add(padding));
    let Some(size) = size else { return out_of_memory(args.int(0)) };
    let Some(pointer) = cx.malloc(size).await? else { return out_of_memory(args.int(0)) };
    let aligned = if padding == 0 { pointer } else { pointer.next_multiple_of(align) };
    if aligned != pointer {
        cx.rank().env.aligned_allocations.insert(aligned, pointer);
    }
    cx.memory().write_i32(args.ptr(2), aligned.cast_signed())
}

/// Returns the alignment that the hints request. An invalid value is ignored.
fn alignment(hints: &InfoHints) -> u32 {
    let hint = hints.get(&b"mpi_minimum_memory_alignment"[..]);
    let number = hint.and_then(|hint| std::str::from_utf8(hint).ok()?.trim().parse::<u32>().ok());
    number.filter(|n| n.is_power_of_two() && *n <= MAX_ALIGNMENT).unwrap_or(DEFAULT_ALIGNMENT)
}

async fn free(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let aligned = args.ptr(0);
    let pointer = cx.rank().env.aligned_allocations.remove(&aligned).unwrap_or(aligned);
    cx.free(pointer).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_powers_of_two_are_alignments() {
        for (hint, expected) in
            [("64", 64), ("4096", 4096), ("1", 1), ("48", 16), ("x", 16), ("4294967296", 16)]
        {
            let key = b"mpi_minimum_memory_alignment".to_vec();
            assert_eq!(alignment(&[(key, hint.into())].into()), expected, "{hint}");
        }
        assert_eq!(alignment(&InfoHints::new()), DEFAULT_ALIGNMENT);
    }
}
