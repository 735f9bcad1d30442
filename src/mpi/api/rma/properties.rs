//! The attributes, name, group and hints of a window, and the memory that belongs to it.

use super::create::check_exposable;
use super::hints;
use super::state::RankWindow;
use super::storage::{Flavor, WindowStorage};
use crate::api::attributes;
use crate::api::context::CallContext;
use crate::api::env::info;
use crate::arguments::*;
use crate::constants as c;
use crate::error::{MpiError, Result, error};

/// The predefined attributes whose values the program receives by pointer, in the order in which
/// they are stored.
const INDIRECT_KEYS: [i32; 4] =
    [c::MPI_WIN_SIZE, c::MPI_WIN_DISP_UNIT, c::MPI_WIN_CREATE_FLAVOR, c::MPI_WIN_MODEL];

pub async fn get_attribute(cx: &mut CallContext<'_>, args: MPI_Win_get_attr) -> Result<()> {
    let (handle, key) = (args.win, args.keyval);
    let value = match INDIRECT_KEYS.iter().position(|known| *known == key) {
        Some(index) => store_attributes(cx, handle).await? + cx.pointer_bytes() * index as u32,
        None if key == c::MPI_WIN_BASE => cx.rank().rma.window(handle)?.storage.base(),
        None => return attributes::get_window_attribute(cx, args),
    };
    cx.write_pointer(args.attribute_val, value)?;
    cx.memory().write_i32(args.flag, 1)
}

/// Returns the address of the values of [`INDIRECT_KEYS`], which are stored on first use.
async fn store_attributes(cx: &mut CallContext<'_>, handle: i32) -> Result<u32> {
    let window = cx.rank().rma.window(handle)?;
    if let Some(address) = window.attribute_values {
        return Ok(address);
    }
    let own = window.members[window.comm.rank as usize];
    let values: [i64; 4] = [
        own.size.into(),
        own.displacement_unit.into(),
        window.flavor.constant().into(),
        c::MPI_WIN_UNIFIED.into(),
    ];
    // Each gets the space of the first, which is an `MPI_Aint`.
    let allocated =
        cx.malloc(cx.pointer_bytes() * INDIRECT_KEYS.len() as u32).await?.ok_or_else(|| {
            MpiError::new(c::MPI_ERR_NO_MEM, "failed to allocate program memory for attributes")
        })?;
    cx.memory().write_array(allocated, &values, cx.is_lp64())?;
    // Another thread may have stored them meanwhile.
    let address = *cx.rank().rma.window(handle)?.attribute_values.get_or_insert(allocated);
    if address != allocated {
        cx.free(allocated).await?;
    }
    Ok(address)
}

pub fn get_group(cx: &mut CallContext<'_>, args: MPI_Win_get_group) -> Result<()> {
    let group = cx.rank().rma.window(args.win)?.comm.group.clone();
    let address = non_null(args.group)?;
    match cx.rank().groups.insert(group) {
        Some(handle) => cx.memory().write_i32(address, handle),
        None => error(c::MPI_ERR_NO_MEM, "too many groups; free those that are unused"),
    }
}

/// `MPI_Win_set_name`. A name that is too long is truncated.
pub fn set_name(cx: &mut CallContext<'_>, args: MPI_Win_set_name) -> Result<()> {
    let comm = cx.rank().rma.comm(args.win)?;
    let name = cx.read_object_name(non_null(args.win_name)?)?;
    comm.state.lock().name = name;
    Ok(())
}

pub fn get_name(cx: &mut CallContext<'_>, args: MPI_Win_get_name) -> Result<()> {
    let name = match args.win {
        c::MPI_WIN_NULL => b"MPI_WIN_NULL".to_vec(),
        handle => cx.rank().rma.window(handle)?.comm.state.lock().name.clone(),
    };
    cx.write_string_with_len(args.win_name, args.resultlen, &name, c::MPI_MAX_OBJECT_NAME)
}

pub fn set_info(cx: &mut CallContext<'_>, args: MPI_Win_set_info) -> Result<()> {
    let comm = cx.rank().rma.comm(args.win)?;
    let given = info::hints(cx, args.info)?;
    hints::update(&mut comm.state.lock().info, &given);
    Ok(())
}

pub fn get_info(cx: &mut CallContext<'_>, args: MPI_Win_get_info) -> Result<()> {
    let used = cx.rank().rma.window(args.win)?.comm.state.lock().info.clone();
    let address = non_null(args.info_used)?;
    info::write_info(cx, address, used)
}

/// `MPI_Win_shared_query`. A segment that this rank cannot load from has size 0. Except in a shared
/// window, that is every segment but its own.
pub fn shared_query(cx: &mut CallContext<'_>, args: MPI_Win_shared_query) -> Result<()> {
    let window = &*cx.rank().rma.window(args.win)?;
    if window.flavor == Flavor::Dynamic {
        return error(c::MPI_ERR_RMA_FLAVOR, "a dynamic window has no segments to query");
    }
    let address_of = |rank: u32| match &window.storage {
        WindowStorage::Shared { mapping, offsets, .. } => {
            Some(mapping.wrapping_add(offsets[rank as usize]))
        }
        storage => (rank == window.comm.rank).then(|| storage.base()),
    };
    let size_of = |rank: u32| address_of(rank).map_or(0, |_| window.members[rank as usize].size);
    let first_with_memory = || (0..window.comm.group.size()).find(|rank| size_of(*rank) > 0);
    let rank = window.target(args.rank)?.or_else(first_with_memory).unwrap_or(0);
    let unit = window.members[rank as usize].displacement_unit;
    let address = address_of(rank).unwrap_or(0);
    let size = size_of(rank);
    // An `MPI_Aint` has the size of a pointer. Only the large-count form returns the unit as one.
    cx.write_pointer(args.size, size)?;
    if args.large {
        cx.write_pointer(args.disp_unit, unit)?;
    } else {
        cx.memory().write_i32(args.disp_unit, unit.cast_signed())?;
    }
    cx.write_pointer(args.baseptr, address)
}

pub fn attach(cx: &mut CallContext<'_>, args: MPI_Win_attach) -> Result<()> {
    let core = dynamic_window(cx, args.win)?.core.clone();
    let Ok(size) = u32::try_from(args.size) else {
        return error(c::MPI_ERR_SIZE, format!("invalid size {}", args.size));
    };
    check_exposable(cx, args.base, size)?;
    let start = u64::from(args.base);
    core.exposure.regions.write().attach(start..start + u64::from(size))
}

pub fn detach(cx: &mut CallContext<'_>, args: MPI_Win_detach) -> Result<()> {
    dynamic_window(cx, args.win)?.core.exposure.regions.write().detach(args.base.into())
}

fn dynamic_window<'a>(cx: &'a mut CallContext<'_>, handle: i32) -> Result<&'a RankWindow> {
    let window = cx.rank().rma.window(handle)?;
    match window.flavor {
        Flavor::Dynamic => Ok(&*window),
        _ => error(c::MPI_ERR_RMA_FLAVOR, "the window is not from MPI_Win_create_dynamic"),
    }
}
