//! `MPI_Alloc_mem` and `MPI_Free_mem`, which use the program's own allocator.

use crate::api::context::CallContext;
use crate::api::handler::{HandlerTable, handlers};
use crate::arguments::*;
use crate::constants as c;
use crate::error::{Result, error};
use crate::hints::{DEFAULT_ALIGNMENT, alignment};

pub const TABLE: HandlerTable = handlers! {
    MPI_Alloc_mem => Wait(alloc),
    MPI_Free_mem => Wait(free),
};

async fn alloc(cx: &mut CallContext<'_>, args: MPI_Alloc_mem) -> Result<()> {
    let out_of_memory =
        |size: i64| error(c::MPI_ERR_NO_MEM, format!("failed to allocate {size} bytes"));
    if args.size < 0 {
        return error(c::MPI_ERR_ARG, "`size` is negative");
    }
    let align = alignment(&super::info::hints(cx, args.info)?);
    let padding = if align > DEFAULT_ALIGNMENT { align } else { 0 };
    let size = u32::try_from(args.size).ok().and_then(|size| size.max(1).checked_add(padding));
    let Some(size) = size else { return out_of_memory(args.size) };
    let Some(pointer) = cx.malloc(size).await? else { return out_of_memory(args.size) };
    let aligned = if padding == 0 { pointer } else { pointer.next_multiple_of(align) };
    if aligned != pointer {
        cx.rank().env.aligned_allocations.insert(aligned, pointer);
    }
    cx.write_pointer(args.baseptr, aligned)
}

async fn free(cx: &mut CallContext<'_>, args: MPI_Free_mem) -> Result<()> {
    let aligned = args.base;
    let pointer = cx.rank().env.aligned_allocations.remove(&aligned).unwrap_or(aligned);
    cx.free(pointer).await
}
