//! Commits, duplicates, frees and names datatypes.

use super::{TypeEntry, invalid_datatype, write_output};
use crate::api::comm::{copy_type_attributes, delete_type_attributes};
use crate::constants as c;
use crate::context::{CallArguments, CallContext};
use crate::error::{Result, error};
use crate::types::{BasicType, Datatype, TypeRecipe};

/// The maximum length of a name, excluding the terminating NUL.
const MAX_NAME: usize = c::MPI_MAX_OBJECT_NAME as usize - 1;

pub(super) fn commit(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let handle = cx.memory().read_i32(args.ptr(0))?;
    if Datatype::predefined(handle).is_none() {
        cx.rank().types.entry_mut(handle)?.committed = true;
    }
    Ok(())
}

pub(super) async fn dup(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let old = args.i32(0);
    if args.ptr(1) == 0 {
        return error(c::MPI_ERR_ARG, "`newtype` is a null pointer");
    }
    let types = &mut cx.rank().types;
    let component = types.get(old)?;
    let committed = types.get_committed(old).is_ok();
    let datatype = Datatype::derive(TypeRecipe::Dup, vec![component], false, &types.budget)?;
    let handle = types.insert(TypeEntry::new(datatype, committed))?;
    if let Err(error) = copy_type_attributes(cx, old, handle).await {
        cx.rank().types.derived.remove(handle);
        write_output(cx, args.ptr(1), i64::from(c::MPI_DATATYPE_NULL), false)?;
        return Err(error);
    }
    write_output(cx, args.ptr(1), i64::from(handle), false)
}

pub(super) async fn free(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let handle = cx.memory().read_i32(args.ptr(0))?;
    let types = &mut cx.rank().types;
    let permanent = match types.entry(handle) {
        Some(entry) => entry.permanent,
        None => BasicType::from_handle(handle).is_some(),
    };
    if permanent {
        return error(c::MPI_ERR_TYPE, "a predefined datatype cannot be freed");
    }
    types.get(handle)?;
    delete_type_attributes(cx, handle).await?;
    cx.rank().types.derived.remove(handle).ok_or_else(|| invalid_datatype(handle))?;
    write_output(cx, args.ptr(0), i64::from(c::MPI_DATATYPE_NULL), false)
}

pub(super) fn set_name(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let address = args.ptr(1);
    if address == 0 {
        return error(c::MPI_ERR_ARG, "`type_name` is a null pointer");
    }
    let name = cx.read_object_name(address)?;
    cx.rank().types.entry_mut(args.i32(0))?.name = name;
    Ok(())
}

pub(super) fn get_name(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let handle = args.i32(0);
    let name = match (cx.rank().types.entry(handle), BasicType::from_handle(handle)) {
        (Some(entry), _) => entry.name.clone(),
        (None, Some(basic)) => basic.name().as_bytes().to_vec(),
        (None, None) if handle == c::MPI_DATATYPE_NULL => b"MPI_DATATYPE_NULL".to_vec(),
        (None, None) => return Err(invalid_datatype(handle)),
    };
    cx.memory().write_string(args.ptr(1), &name, MAX_NAME + 1)?;
    write_output(cx, args.ptr(2), i64::try_from(name.len()).unwrap_or(0), false)
}
