//! Attribute caching on communicators, datatypes and windows, with the copy and delete callbacks.

use std::collections::BTreeMap;
use std::sync::Arc;

use faasm_instance::CallbackArgument::{self, Int, Pointer};

use crate::api::context::CallContext;
use crate::arguments::*;
use crate::attributes::{AttributeKey, AttributeKeys, AttributeOwner, AttributeValues};
use crate::comm::Communicator;
use crate::constants as c;
use crate::error::{MpiError, Result, callback_result, error};
use crate::image::persist;

#[derive(Debug, Default)]
pub struct AttributeApiState {
    pub keys: AttributeKeys,
    /// Attributes of datatypes, by datatype handle.
    types: BTreeMap<i32, AttributeValues>,
}

/// Attribute values that have been copied but not yet attached to the new object.
pub type CopiedAttributes = Vec<(Arc<AttributeKey>, u64)>;

/// An object that has attributes, with its handle.
#[derive(Debug, Clone)]
pub enum AttributeHolder {
    Comm(Arc<Communicator>, i32),
    Type(i32),
    /// A window, whose private communicator holds its attributes.
    Win(Arc<Communicator>, i32),
}

impl AttributeHolder {
    pub fn comm(cx: &mut CallContext<'_>, handle: i32) -> Result<Self> {
        Ok(Self::Comm(cx.rank().comm(handle)?, handle))
    }

    fn datatype(cx: &mut CallContext<'_>, handle: i32) -> Result<Self> {
        cx.rank().types.get(handle)?;
        Ok(Self::Type(handle))
    }

    fn window(cx: &mut CallContext<'_>, handle: i32) -> Result<Self> {
        Ok(Self::Win(cx.rank().rma.comm(handle)?, handle))
    }

    fn owner(&self) -> AttributeOwner {
        match self {
            Self::Comm(..) => AttributeOwner::Comm,
            Self::Type(_) => AttributeOwner::Type,
            Self::Win(..) => AttributeOwner::Win,
        }
    }

    fn handle(&self) -> i32 {
        match self {
            Self::Comm(_, handle) | Self::Type(handle) | Self::Win(_, handle) => *handle,
        }
    }

    fn with_attributes<R>(
        &self,
        cx: &mut CallContext<'_>,
        change: impl FnOnce(&mut AttributeValues) -> R,
    ) -> R {
        match self {
            Self::Comm(comm, _) | Self::Win(comm, _) => change(&mut comm.state.lock().attributes),
            Self::Type(handle) => {
                let types = &mut cx.rank().attributes.types;
                let result = change(types.entry(*handle).or_default());
                if types.get(handle).is_some_and(|attributes| attributes.last().is_none()) {
                    types.remove(handle);
                }
                result
            }
        }
    }
}

fn find_key(
    cx: &mut CallContext<'_>,
    object: &AttributeHolder,
    number: i32,
) -> Result<Arc<AttributeKey>> {
    cx.rank().attributes.keys.find(object.owner(), number).ok_or_else(|| {
        let reason = format!("invalid attribute key {number} for this kind of object");
        MpiError::new(c::MPI_ERR_KEYVAL, reason)
    })
}

async fn set(
    cx: &mut CallContext<'_>,
    object: AttributeHolder,
    keyval: i32,
    attribute_val: i64,
) -> Result<()> {
    let key = find_key(cx, &object, keyval)?;
    let attribute_val = cx.opaque_pointer(attribute_val);
    if let Some((key, value)) = object.with_attributes(cx, |attributes| attributes.get(key.number))
    {
        call_delete(cx, &key, object.handle(), value).await?;
    }
    match object.with_attributes(cx, |attributes| attributes.set(key, attribute_val)) {
        true => Ok(()),
        false => error(c::MPI_ERR_NO_MEM, "the object has too many attributes"),
    }
}

pub fn get(
    cx: &mut CallContext<'_>,
    object: &AttributeHolder,
    keyval: i32,
    attribute_val: u32,
    flag: u32,
) -> Result<()> {
    let key = find_key(cx, object, keyval)?;
    let (address, flag) = (non_null(attribute_val)?, non_null(flag)?);
    let found = object.with_attributes(cx, |attributes| attributes.get(key.number));
    if let Some((_, value)) = &found {
        cx.write_pointer(address, *value)?;
    }
    cx.memory().write_i32(flag, found.is_some().into())
}

async fn delete(cx: &mut CallContext<'_>, object: AttributeHolder, keyval: i32) -> Result<()> {
    let key = find_key(cx, &object, keyval)?;
    let Some((key, value)) = object.with_attributes(cx, |attributes| attributes.get(key.number))
    else {
        return error(c::MPI_ERR_KEYVAL, format!("no attribute is set for key {}", key.number));
    };
    call_delete(cx, &key, object.handle(), value).await?;
    object.with_attributes(cx, |attributes| attributes.remove(key.number));
    Ok(())
}

async fn call_delete(
    cx: &mut CallContext<'_>,
    key: &AttributeKey,
    handle: i32,
    value: u64,
) -> Result<()> {
    if key.delete == c::MPI_COMM_NULL_DELETE_FN.cast_unsigned() {
        return Ok(());
    }
    let args = [Int(handle), Int(key.number), Pointer(value), Pointer(key.extra_state)];
    callback_result(cx.call_guest(key.delete, &args, true).await?.unwrap_or(c::MPI_SUCCESS))
}

/// Deletes all attributes of an object, in reverse order of creation. If a delete callback fails,
/// its code is returned, and that attribute and all earlier ones remain.
pub async fn delete_all(cx: &mut CallContext<'_>, object: &AttributeHolder) -> Result<()> {
    while let Some((key, value)) = object.with_attributes(cx, |attributes| attributes.last()) {
        call_delete(cx, &key, object.handle(), value).await?;
        object.with_attributes(cx, |attributes| attributes.remove(key.number));
    }
    Ok(())
}

/// Runs the copy callbacks of an object, and returns the attributes for its duplicate.
pub async fn copy_all(
    cx: &mut CallContext<'_>,
    object: &AttributeHolder,
) -> Result<CopiedAttributes> {
    let all = object.with_attributes(cx, |attributes| attributes.all());
    let has_callback = |key: &AttributeKey| key.copy > c::MPI_COMM_DUP_FN.cast_unsigned();
    // Guest memory for the outputs of the callbacks: the value and the flag.
    let scratch = match all.iter().any(|(key, _)| has_callback(key)) {
        true => cx.malloc(16).await?.ok_or_else(no_memory)?,
        false => 0,
    };
    let (mut values, mut failed) = (CopiedAttributes::new(), None);
    for (key, value) in all {
        let copy = match key.copy.cast_signed() {
            c::MPI_COMM_NULL_COPY_FN => Ok(None),
            c::MPI_COMM_DUP_FN => Ok(Some(value)),
            _ => call_copy(cx, &key, object.handle(), value, scratch).await,
        };
        match copy {
            Ok(copy) => values.extend(copy.map(|value| (key, value))),
            Err(error) => {
                failed = Some(error);
                break;
            }
        }
    }
    if scratch != 0 && !matches!(failed, Some(MpiError::Terminate(_))) {
        cx.free(scratch).await?;
    }
    match failed {
        None => Ok(values),
        Some(error) => {
            discard_copies(cx, object, values).await?;
            Err(error)
        }
    }
}

async fn call_copy(
    cx: &mut CallContext<'_>,
    key: &AttributeKey,
    handle: i32,
    value: u64,
    scratch: u32,
) -> Result<Option<u64>> {
    // A program with 4-byte pointers leaves the upper half of the value zero.
    let flag = scratch + 8;
    cx.memory().write_array(scratch, &[0, 0], true)?;
    let [value_at, flag_at] = [scratch, flag].map(CallbackArgument::address);
    let extra = Pointer(key.extra_state);
    let args = [Int(handle), Int(key.number), extra, Pointer(value), value_at, flag_at];
    callback_result(cx.call_guest(key.copy, &args, true).await?.unwrap_or(c::MPI_SUCCESS))?;
    match cx.memory().read_i32(flag)? {
        0 => Ok(None),
        _ => Ok(Some(cx.memory().read_i64(scratch)?.cast_unsigned())),
    }
}

/// Runs the delete callbacks of copied attributes after a failed duplication. Their error codes are
/// ignored.
pub async fn discard_copies(
    cx: &mut CallContext<'_>,
    object: &AttributeHolder,
    values: CopiedAttributes,
) -> Result<()> {
    for (key, value) in values.into_iter().rev() {
        let deleted = call_delete(cx, &key, object.handle(), value).await;
        if let Err(MpiError::Terminate(error)) = deleted {
            return Err(MpiError::Terminate(error));
        }
    }
    Ok(())
}

fn no_memory() -> MpiError {
    MpiError::new(c::MPI_ERR_NO_MEM, "the program is out of memory")
}

/// Copies the attributes of a datatype to its duplicate.
pub async fn copy_type_attributes(cx: &mut CallContext<'_>, old: i32, new: i32) -> Result<()> {
    let values = copy_all(cx, &AttributeHolder::Type(old)).await?;
    AttributeHolder::Type(new).with_attributes(cx, |attributes| {
        for (key, value) in values {
            attributes.set(key, value);
        }
    });
    Ok(())
}

pub async fn delete_type_attributes(cx: &mut CallContext<'_>, handle: i32) -> Result<()> {
    delete_all(cx, &AttributeHolder::Type(handle)).await
}

pub async fn set_comm(cx: &mut CallContext<'_>, args: MPI_Comm_set_attr) -> Result<()> {
    let object = AttributeHolder::comm(cx, args.comm)?;
    set(cx, object, args.keyval, args.attribute_val).await
}

pub async fn set_type(cx: &mut CallContext<'_>, args: MPI_Type_set_attr) -> Result<()> {
    let object = AttributeHolder::datatype(cx, args.datatype)?;
    set(cx, object, args.keyval, args.attribute_val).await
}

pub async fn get_type(cx: &mut CallContext<'_>, args: MPI_Type_get_attr) -> Result<()> {
    let object = AttributeHolder::datatype(cx, args.datatype)?;
    get(cx, &object, args.keyval, args.attribute_val, args.flag)
}

pub async fn delete_comm(cx: &mut CallContext<'_>, args: MPI_Comm_delete_attr) -> Result<()> {
    let object = AttributeHolder::comm(cx, args.comm)?;
    delete(cx, object, args.keyval).await
}

pub async fn delete_type(cx: &mut CallContext<'_>, args: MPI_Type_delete_attr) -> Result<()> {
    let object = AttributeHolder::datatype(cx, args.datatype)?;
    delete(cx, object, args.keyval).await
}

pub async fn set_window_attribute(cx: &mut CallContext<'_>, args: MPI_Win_set_attr) -> Result<()> {
    let object = AttributeHolder::window(cx, args.win)?;
    set(cx, object, args.keyval, args.attribute_val).await
}

/// Looks up an attribute that is not predefined.
pub fn get_window_attribute(cx: &mut CallContext<'_>, args: MPI_Win_get_attr) -> Result<()> {
    let object = AttributeHolder::window(cx, args.win)?;
    get(cx, &object, args.keyval, args.attribute_val, args.flag)
}

pub async fn delete_window_attribute(
    cx: &mut CallContext<'_>,
    args: MPI_Win_delete_attr,
) -> Result<()> {
    let object = AttributeHolder::window(cx, args.win)?;
    delete(cx, object, args.keyval).await
}

pub async fn delete_window_attributes(cx: &mut CallContext<'_>, handle: i32) -> Result<()> {
    let object = AttributeHolder::window(cx, handle)?;
    delete_all(cx, &object).await
}

/// Deletes the attributes of `MPI_COMM_SELF` in reverse order of creation, as `MPI_Finalize`
/// requires. Then deletes those of `MPI_COMM_WORLD`, which the standard does not require but
/// programs rely on.
pub async fn finalize(cx: &mut CallContext<'_>) -> Result<()> {
    let (itself, world) = (cx.rank().comm_self.clone(), cx.rank().world.clone());
    delete_all(cx, &AttributeHolder::Comm(itself, c::MPI_COMM_SELF)).await?;
    delete_all(cx, &AttributeHolder::Comm(world, c::MPI_COMM_WORLD)).await
}

persist! { struct AttributeApiState { keys, types } }
