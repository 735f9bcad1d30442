//! Zero-copy access to state. A window is a page-aligned range of a cached value that is mapped
//! into guest memory.

use std::sync::Arc;

use faasm_state::access::{CachedValueHandle, MissingValue, ValuePart};
use faasm_types::errno::Errno;
use faasm_util::memfd::PAGE;

use super::state::{CREATE, ImportOutcome, PULL, block_if_pending, fetch, state_host};
use super::{guest, heap, try_errno};
use crate::Guest;
use crate::memory::regions::{FileWindow, RegionKind};

/// Returns a pointer to a whole value, and writes its size to `size_ptr` unless that is 0.
pub async fn get_all(
    caller: &mut Guest<'_>,
    key: &str,
    size_ptr: u32,
    flags: u32,
) -> ImportOutcome<u32> {
    guest::check(caller, size_ptr, if size_ptr == 0 { 0 } else { 8 })?;
    if flags & !(PULL | CREATE) != 0 || (size_ptr == 0 && flags & CREATE != 0) {
        return Ok(Err(Errno::Inval));
    }
    let missing = match flags & CREATE {
        0 => MissingValue::Fail,
        _ => {
            let mut bytes = [0; 8];
            guest::read_into(caller, size_ptr, &mut bytes)?;
            MissingValue::Create(u64::from_le_bytes(bytes))
        }
    };
    let (pointer, size) = try_errno!(get(caller, key, None, missing, flags & PULL).await?);
    if size_ptr != 0 {
        guest::write(caller, size_ptr, &size.to_le_bytes())?;
    }
    Ok(Ok(pointer))
}

/// Returns a pointer to a value or to a range of it, and the value's size.
pub async fn get(
    caller: &mut Guest<'_>,
    key: &str,
    part: Option<ValuePart>,
    missing: MissingValue,
    flags: u32,
) -> ImportOutcome<(u32, u64)> {
    match get_once(caller, key, part, missing, flags).await? {
        // The cached value was deleted and has now been dropped. The key may hold a new value.
        Err(Errno::Stale) => get_once(caller, key, part, missing, flags).await,
        Err(Errno::NoEnt) if missing != MissingValue::Fail => {
            get_once(caller, key, part, missing, flags).await
        }
        result => Ok(result),
    }
}

/// Fails unless the value contains the range. If the cached size is too small, checks with the
/// primary.
pub async fn ensure_range(
    caller: &mut Guest<'_>,
    value: &Arc<dyn CachedValueHandle>,
    part: ValuePart,
) -> Result<(), Errno> {
    let (size, end) = (value.size(), part.end()?);
    if end > size {
        let extension = ValuePart { off: size, len: end - size };
        match fetch(caller, extension.len, value.fill(extension, true)).await {
            // The value exists only on this node, so it cannot have grown.
            Err(Errno::NoEnt) => return Err(Errno::Inval),
            filled => filled?,
        }
    }
    if end > value.size() { Err(Errno::Inval) } else { Ok(()) }
}

async fn get_once(
    caller: &mut Guest<'_>,
    key: &str,
    part: Option<ValuePart>,
    missing: MissingValue,
    flags: u32,
) -> ImportOutcome<(u32, u64)> {
    if flags & PULL == 0
        && let Some(found) = caller.data_mut().views.find(key, part)
    {
        return Ok(Ok(found));
    }
    let host = try_errno!(state_host(caller));
    let hint = part.unwrap_or(ValuePart { off: 0, len: u64::MAX });
    let value = try_errno!(fetch(caller, 0, host.open_value(key, missing, Some(hint))).await);
    let pulled = flags & PULL != 0 && part.is_none();
    if pulled {
        // The size may have changed, and must be known before the value is mapped.
        let all = ValuePart { off: 0, len: u64::MAX };
        try_errno!(fetch(caller, value.size(), value.fill(all, true)).await);
    }
    let is_range = part.is_some();
    let part = part.unwrap_or(ValuePart { off: 0, len: value.size() });
    try_errno!(ensure_range(caller, &value, part).await);
    let (mapped, is_new) = try_errno!(map(caller, key, &value, part).await?);
    let filled = fetch(caller, part.len, value.fill(part, flags & PULL != 0 && !pulled)).await;
    // The fetch may have revealed that the value has shrunk.
    let is_out_of_range = is_range && part.end().is_ok_and(|end| end > value.size());
    if let Err(error) = filled.and(if is_out_of_range { Err(Errno::Inval) } else { Ok(()) }) {
        // Keep a mapping that the function already had.
        if is_new {
            release(caller, mapped);
        }
        return Ok(Err(error));
    }
    // Mark the window as filled, now that its bytes are cached.
    let views = &mut caller.data_mut().views;
    Ok(Ok((views.pointer_after_fetch(key, value.as_ref(), part).unwrap_or(mapped), value.size())))
}

/// Maps a range of a value, unless it is already mapped. Returns the pointer, and whether it is new
/// to the function.
async fn map(
    caller: &mut Guest<'_>,
    key: &str,
    value: &Arc<dyn CachedValueHandle>,
    part: ValuePart,
) -> ImportOutcome<(u32, bool)> {
    let views = &mut caller.data_mut().views;
    if let Some(pointer) = views.pointer(key, value.as_ref(), part) {
        return Ok(Ok(pointer));
    }
    let Some(permit) = views.reserve_mapping() else { return Ok(Err(Errno::Limit)) };
    let off = part.off / PAGE * PAGE;
    let end = part.end().unwrap_or(u64::MAX).max(off + 1).checked_next_multiple_of(PAGE);
    let Some(len) = end.map(|end| end - off).filter(|len| *len < 1 << 32) else {
        return Ok(Err(Errno::TooBig));
    };
    let window = ValuePart { off, len };
    let guard = try_errno!(block_if_pending(caller, value.map(window)).await);
    let guard = Box::new((guard, permit));
    let file = value.file().clone();
    let kind = RegionKind::Window(Arc::new(FileWindow { file, off, len, guard }));
    let address = match heap::map(caller, len, kind).await? {
        Ok(address) => address,
        // The window does not fit in the guest's address space.
        Err(Errno::NoMem) => return Ok(Err(Errno::TooBig)),
        Err(error) => return Ok(Err(error)),
    };
    let views = &mut caller.data_mut().views;
    let pointer = views.add(key, value.clone(), window, address, part).ok_or(Errno::TooBig);
    caller.data().control.activity.set_has_mapped_value(true);
    Ok(pointer.map(|pointer| (pointer, true)))
}

/// Releases a pointer, and unmaps its window if no other pointer refers to it.
pub fn release(caller: &mut Guest<'_>, pointer: u32) -> i32 {
    match caller.data_mut().views.release(pointer) {
        Ok(Some(address)) => {
            heap::unmap(caller, address);
            let state = caller.data();
            state.control.activity.set_has_mapped_value(state.views.mapped_keys().next().is_some());
            0
        }
        Ok(None) => 0,
        Err(error) => error.code(),
    }
}
