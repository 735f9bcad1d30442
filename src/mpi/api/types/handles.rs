//! Commits, duplicates, frees and names datatypes.

use super::{TypeEntry, invalid_datatype, write_output};
use crate::api::attributes::{copy_type_attributes, delete_type_attributes};
use crate::api::context::CallContext;
use crate::arguments::*;
use crate::constants as c;
use crate::error::{Result, error};
use crate::types::{BasicType, Datatype, TypeRecipe};

/// The maximum length of a name, excluding the terminating NUL.
const MAX_NAME: usize = c::MPI_MAX_OBJECT_NAME as usize - 1;

pub fn commit(cx: &mut CallContext<'_>, args: MPI_Type_commit) -> Result<()> {
    let handle = cx.memory().read_i32(args.datatype)?;
    if Datatype::predefined(handle).is_none() {
        cx.rank().types.entry_mut(handle)?.committed = true;
    }
    Ok(())
}

pub async fn dup(cx: &mut CallContext<'_>, args: MPI_Type_dup) -> Result<()> {
    let old = args.oldtype;
    if args.newtype == 0 {
        return error(c::MPI_ERR_ARG, "`newtype` is a null pointer");
    }
    let types = &mut cx.rank().types;
    let component = types.get(old)?;
    let committed = types.get_committed(old).is_ok();
    let datatype = Datatype::derive(TypeRecipe::Dup, vec![component], false, &types.budget)?;
    let handle = types.insert(TypeEntry::new(datatype, committed))?;
    if let Err(error) = copy_type_attributes(cx, old, handle).await {
        cx.rank().types.derived.remove(handle);
        write_output(cx, args.newtype, i64::from(c::MPI_DATATYPE_NULL), false)?;
        return Err(error);
    }
    write_output(cx, args.newtype, i64::from(handle), false)
}

pub async fn free(cx: &mut CallContext<'_>, args: MPI_Type_free) -> Result<()> {
    let handle = cx.memory().read_i32(args.datatype)?;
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
    write_output(cx, args.datatype, i64::from(c::MPI_DATATYPE_NULL), false)
}

pub fn set_name(cx: &mut CallContext<'_>, args: MPI_Type_set_name) -> Result<()> {
    let address = args.type_name;
    if address == 0 {
        return error(c::MPI_ERR_ARG, "`type_name` is a null pointer");
    }
    let name = cx.read_object_name(address)?;
    cx.rank().types.entry_mut(args.datatype)?.name = name;
    Ok(())
}

pub fn get_name(cx: &mut CallContext<'_>, args: MPI_Type_get_name) -> Result<()> {
    let handle = args.datatype;
    let name = match (cx.rank().types.entry(handle), BasicType::from_handle(handle)) {
        (Some(entry), _) => entry.name.clone(),
        (None, Some(basic)) => basic.name().as_bytes().to_vec(),
        (None, None) if handle == c::MPI_DATATYPE_NULL => b"MPI_DATATYPE_NULL".to_vec(),
        (None, None) => return Err(invalid_datatype(handle)),
    };
    cx.memory().write_string(args.type_name, &name, MAX_NAME + 1)?;
    write_output(cx, args.resultlen, i64::try_from(name.len()).unwrap_or(0), false)
}
