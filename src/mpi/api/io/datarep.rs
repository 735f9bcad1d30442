//! User-defined data representations. Only the rank itself can run their callbacks, so an access
//! that converts data completes within the call that starts it, and uses no collective buffering.

use std::sync::Arc;

use faasm_instance::CallbackArgument::{self, Int, Long, Pointer};
use parking_lot::Mutex;

use crate::api::context::CallContext;
use crate::arguments::*;
use crate::constants as c;
use crate::engine::MemorySpan;
use crate::error::{MpiError, Result, error};
use crate::io::buffer::{ElementCursor, batch_len};
use crate::io::file::{FileAccess, MpiFile};
use crate::io::mode::AccessDirection;
use crate::io::representation::{DataRepresentation, UserDatarep, scalar_types};
use crate::types::{BasicType, Datatype};

/// Representations cannot be freed, so their number is limited.
const MAX_DATAREPS: usize = 1024;
/// The file data that one call of a conversion function handles, and thus the largest extent.
const CONVERSION_BYTES: u64 = 512 << 10;

fn name_arg(cx: &CallContext<'_>, address: u32) -> Result<Vec<u8>> {
    let max = c::MPI_MAX_DATAREP_STRING as usize - 1;
    let name = if address == 0 { None } else { cx.memory().read_string(address, max)? };
    name.filter(|name| !name.is_empty())
        .ok_or_else(|| MpiError::arg(format!("`datarep` must be a string of 1 to {max} bytes")))
}

fn lookup(cx: &mut CallContext<'_>, name: &[u8]) -> Option<DataRepresentation> {
    let user = cx.rank().io.datareps.iter().find(|user| user.name == name).cloned();
    user.map(DataRepresentation::User).or_else(|| DataRepresentation::predefined(name))
}

/// Resolves the name of a representation.
pub fn find(cx: &mut CallContext<'_>, address: u32) -> Result<DataRepresentation> {
    let name = name_arg(cx, address)?;
    lookup(cx, &name).ok_or_else(|| {
        let reason = format!("unknown data representation {:?}", String::from_utf8_lossy(&name));
        MpiError::new(c::MPI_ERR_UNSUPPORTED_DATAREP, reason)
    })
}

pub fn register(cx: &mut CallContext<'_>, args: MPI_Register_datarep) -> Result<()> {
    let name = name_arg(cx, args.datarep)?;
    if lookup(cx, &name).is_some() {
        let name = String::from_utf8_lossy(&name);
        return error(
            c::MPI_ERR_DUP_DATAREP,
            format!("data representation {name:?} already exists"),
        );
    }
    if args.dtype_file_extent_fn == 0 {
        return error(c::MPI_ERR_ARG, "`dtype_file_extent_fn` is a null pointer");
    }
    let extra_state = cx.opaque_pointer(args.extra_state);
    let datareps = &mut cx.rank().io.datareps;
    if datareps.len() >= MAX_DATAREPS {
        let reason = format!("too many data representations (the maximum is {MAX_DATAREPS})");
        return error(c::MPI_ERR_NO_MEM, reason);
    }
    datareps.push(Arc::new(UserDatarep {
        name,
        read_function: args.read_conversion_fn,
        write_function: args.write_conversion_fn,
        extent_function: args.dtype_file_extent_fn,
        extra_state,
        large: args.large,
        extents: Mutex::default(),
    }));
    Ok(())
}

/// Asks a user-defined representation for those extents of a datatype's elements that are not known
/// yet.
pub async fn load_extents(
    cx: &mut CallContext<'_>,
    representation: &DataRepresentation,
    datatype: &Datatype,
) -> Result<()> {
    let DataRepresentation::User(user) = representation else { return Ok(()) };
    let mut missing = Vec::from_iter(scalar_types(datatype));
    missing.retain(|basic| !user.extents.lock().contains_key(basic));
    for basic in missing {
        let address = allocate(cx, 8).await?;
        // An `MPI_Aint` may have 8 bytes, but the extent of a predefined datatype fits the first 4.
        cx.memory().write_i64(address, 0)?;
        let output = CallbackArgument::address(address);
        let args = [Int(basic.handle()), output, Pointer(user.extra_state)];
        let code = cx.call_guest(user.extent_function, &args, true).await?;
        let extent = cx.memory().read_i32(address)?;
        cx.free(address).await?;
        check_code(code, "extent")?;
        let Some(size) =
            u64::try_from(extent).ok().filter(|it| (1..=CONVERSION_BYTES).contains(it))
        else {
            let is_too_large = extent == c::MPI_UNDEFINED || extent > 0;
            let class =
                if is_too_large { c::MPI_ERR_VALUE_TOO_LARGE } else { c::MPI_ERR_CONVERSION };
            return error(class, format!("invalid file extent {extent} for {}", basic.name()));
        };
        user.extents.lock().insert(basic, size);
    }
    Ok(())
}

/// A conversion function that an access must call.
pub struct UserConversion {
    user: Arc<UserDatarep>,
    function: u32,
    /// The handle of the buffer's datatype.
    datatype: i32,
}

impl UserConversion {
    /// Returns `None` if the representation is predefined or has `MPI_CONVERSION_FN_NULL`.
    pub fn of(
        representation: &DataRepresentation,
        direction: AccessDirection,
        datatype: i32,
    ) -> Option<Self> {
        let DataRepresentation::User(user) = representation else { return None };
        let function = match direction {
            AccessDirection::Read => user.read_function,
            AccessDirection::Write => user.write_function,
        };
        (function != 0).then(|| Self { user: user.clone(), function, datatype })
    }

    /// Performs an access, and returns the number of buffer bytes transferred.
    pub async fn access(
        &self,
        cx: &mut CallContext<'_>,
        file: &MpiFile,
        access: &FileAccess,
    ) -> Result<u64> {
        if access.len == 0 {
            return Ok(0);
        }
        let lock = cx.wait(file.begin_access(access.direction)).await?;
        let scratch = allocate(cx, access.len.min(CONVERSION_BYTES) as u32).await?;
        let transferred = match self.transfer(cx, file, access, scratch).await {
            Err(error @ MpiError::Terminate(_)) => return Err(error),
            transferred => transferred,
        };
        cx.free(scratch).await?;
        let ended = cx.wait(file.end_access(access.direction, lock)).await;
        transferred.and_then(|bytes| ended.map(|()| bytes))
    }

    /// Passes the data through a buffer of file data in guest memory, at `scratch`.
    async fn transfer(
        &self,
        cx: &mut CallContext<'_>,
        file: &MpiFile,
        access: &FileAccess,
        scratch: u32,
    ) -> Result<u64> {
        let extents = self.user.extents.lock().clone();
        let extent_of = |basic: BasicType| extents[&basic];
        let part = |done: u64, len: u64| FileAccess {
            direction: access.direction,
            span: MemorySpan {
                memory: access.span.memory.clone(),
                address: u64::from(scratch),
                count: len,
                datatype: Datatype::byte(),
            },
            view: access.view.clone(),
            start: access.start + done,
            len,
        };
        let mut elements = ElementCursor::new(&access.span);
        let (mut done, mut position, mut transferred) = (0, 0, 0);
        while done < access.len {
            let mut capacity = CONVERSION_BYTES.min(access.len - done);
            if access.direction == AccessDirection::Read {
                let read = part(done, capacity);
                capacity = cx.wait(file.transfer(&read)).await?;
            }
            let batch = elements.take(capacity, extent_of);
            let count: u64 = batch.iter().map(|(_, count)| count).sum();
            if count == 0 {
                break;
            }
            self.convert(cx, access.span.address as u32, scratch, (position, count)).await?;
            let len = batch_len(&batch, extent_of) as u64;
            if access.direction == AccessDirection::Write {
                let write = part(done, len);
                cx.wait(file.transfer(&write)).await?;
            }
            done += len;
            position += count;
            transferred += batch_len(&batch, BasicType::size) as u64;
        }
        Ok(transferred)
    }

    /// Converts `count` elements, starting at element `position` of the program's buffer.
    async fn convert(
        &self,
        cx: &mut CallContext<'_>,
        buffer: u32,
        scratch: u32,
        (position, count): (u64, u64),
    ) -> Result<()> {
        let args = [
            CallbackArgument::address(buffer),
            Int(self.datatype),
            if self.user.large { Long(count.cast_signed()) } else { Int(count as i32) },
            CallbackArgument::address(scratch),
            Long(position.cast_signed()),
            Pointer(self.user.extra_state),
        ];
        check_code(cx.call_guest(self.function, &args, true).await?, "conversion")
    }
}

fn check_code(code: Option<i32>, function: &str) -> Result<()> {
    match code {
        Some(code) if code != c::MPI_SUCCESS => {
            let reason =
                format!("the {function} function of the data representation returned {code}");
            error(c::MPI_ERR_CONVERSION, reason)
        }
        _ => Ok(()),
    }
}

async fn allocate(cx: &mut CallContext<'_>, len: u32) -> Result<u32> {
    cx.malloc(len).await?.ok_or_else(|| {
        let reason = format!("failed to allocate {len} bytes of program memory for a conversion");
        MpiError::new(c::MPI_ERR_NO_MEM, reason)
    })
}
