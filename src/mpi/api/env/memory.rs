//! `MPI_Alloc_mem` and `MPI_Free_mem`, which use the program's own allocator.

use crate::constants as c;
use crate::context::{CallArguments, CallContext};
use crate::dispatch::{HandlerTable, waits};
use crate::error::{Result, error};
use crate::hints::{DEFAULT_ALIGNMENT, alignment};

pub const TABLE: HandlerTable = &[("MPI_Alloc_mem", waits!(alloc)), ("MPI_Free_mem", waits!(free))];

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

async fn free(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let aligned = args.ptr(0);
    let pointer = cx.rank().env.aligned_allocations.remove(&aligned).unwrap_or(aligned);
    cx.free(pointer).await
}
