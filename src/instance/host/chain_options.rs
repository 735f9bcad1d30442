//! Reads the options of `chain_name_with` and `chain_ptr_with`.
//!
//! The struct is extensible like that of Linux's `clone3`: it starts with its size, and whatever
//! this node does not know must be zero.
//!
//! | offset | type | field |
//! |---|---|---|
//! | 0 | `u32` | size |
//! | 4 | `u32` | flags |
//! | 8 | `u64` | bytes to reserve, with [`HAS_RESERVATION`] |
//! | 16 | `u64` | estimated bytes, or 0 |
//! | 24 | `u32` | thousandths of cores, with [`HAS_CPUS`] |
//! | 28 | `u32` | what the call should run near: 0, [`NEAR_VALUE`] or [`NEAR_OBJECT`] |
//! | 32 | 2 × `u32` | address and length of the key or the object reference |
//! | 40 | 2 × `u32` | address and length of the batch label |

use std::ops::RangeInclusive;

use faasm_types::errno::{CallError, Errno};
use faasm_wire::calls::cpus::Cpus;
use faasm_wire::calls::scheduling::{MAX_BATCH_LABEL, Near, SchedulingOptions};
use faasm_wire::objects::ObjectRef;

use super::state_key::GuestKey;
use super::{guest, try_errno};
use crate::Guest;

/// The valid sizes of the struct, and the part of it that has fields, in bytes.
const SIZES: RangeInclusive<u32> = 56..=4096;
const KNOWN_BYTES: usize = 48;
/// Flags for the fields in which 0 differs from the function's setting.
const HAS_CPUS: u32 = 1;
const HAS_RESERVATION: u32 = 2;
const NEAR_VALUE: u32 = 1;
const NEAR_OBJECT: u32 = 2;

/// The inner error is returned to the guest, and the outer one traps it.
type Parsed<T> = wasmtime::Result<Result<T, CallError>>;

/// A null pointer stands for the default options.
pub fn read(caller: &mut Guest<'_>, ptr: u32) -> Parsed<SchedulingOptions> {
    if ptr == 0 {
        return Ok(Ok(SchedulingOptions::default()));
    }
    let size = guest::read_u32(caller, ptr)?;
    if !SIZES.contains(&size) {
        return Ok(Err(invalid(format!("{size} is not a valid size of the struct"))));
    }
    let bytes = guest::read(caller, ptr, size)?;
    let u32_at = |offset: usize| u32::from_le_bytes(bytes.as_chunks().0[offset / 4]);
    let u64_at = |offset: usize| u64::from_le_bytes(bytes.as_chunks().0[offset / 8]);
    let (flags, reserved, millis) = (u32_at(4), u64_at(8), u32_at(24));
    if flags & !(HAS_CPUS | HAS_RESERVATION) != 0 || bytes[KNOWN_BYTES..].iter().any(|it| *it != 0)
    {
        return Ok(Err(unknown_option()));
    }
    let (has_cpus, has_reservation) = (flags & HAS_CPUS != 0, flags & HAS_RESERVATION != 0);
    if (millis != 0 && !has_cpus) || (reserved != 0 && !has_reservation) {
        return Ok(Err(invalid("cpus or reserve_memory is set without its flag")));
    }
    Ok(Ok(SchedulingOptions {
        cpus: has_cpus.then_some(try_errno!(Cpus::from_millis(millis).map_err(invalid))),
        reserve_memory: has_reservation.then_some(reserved),
        memory_estimate: Some(u64_at(16)).filter(|bytes| *bytes > 0),
        near: try_errno!(read_near(caller, u32_at(28), u32_at(32), u32_at(36))?),
        batch: try_errno!(read_label(caller, u32_at(40), u32_at(44))?),
    }))
}

fn read_near(caller: &mut Guest<'_>, kind: u32, ptr: u32, len: u32) -> Parsed<Option<Near>> {
    Ok(match kind {
        0 if len == 0 => Ok(None),
        0 => Err(invalid("near is set without its kind")),
        NEAR_VALUE => match GuestKey::read(caller, ptr, len)? {
            Some(key) => Ok(Some(Near::Value(key.as_str().to_owned()))),
            None => Err(invalid("near is not a valid state key")),
        },
        NEAR_OBJECT if len as usize == ObjectRef::BYTES => {
            let mut bytes = [0; ObjectRef::BYTES];
            guest::read_into(caller, ptr, &mut bytes)?;
            let object = ObjectRef::from_bytes(&bytes);
            let holders = caller.data().host.object_holders(&object);
            Ok((!holders.is_empty()).then_some(Near::Object { holders, len: object.len }))
        }
        NEAR_OBJECT => Err(invalid("near is not an object reference")),
        _ => Err(unknown_option()),
    })
}

fn read_label(caller: &mut Guest<'_>, ptr: u32, len: u32) -> Parsed<Option<String>> {
    Ok(match len as usize {
        0 => Ok(None),
        1..=MAX_BATCH_LABEL => String::from_utf8(guest::read(caller, ptr, len)?)
            .map(Some)
            .map_err(|_| invalid("the batch label is not UTF-8")),
        _ => Err(invalid(format!("the batch label exceeds {MAX_BATCH_LABEL} bytes"))),
    })
}

fn invalid(reason: impl std::fmt::Display) -> CallError {
    CallError::new(Errno::Inval, format!("invalid options for a chained call: {reason}"))
}

pub fn unknown_option() -> CallError {
    let detail = "a chained call has an option that this node does not know; set unused fields to \
                  zero, or upgrade the cluster";
    CallError::new(Errno::NoSys, detail)
}
