//! The size, the consistency and the other properties of an open file.

use bytes::Bytes;

use super::{file_arg, non_negative};
use crate::api::context::CallContext;
use crate::api::env::info;
use crate::arguments::*;
use crate::constants as c;
use crate::error::{MpiError, Result};
use crate::group::ProcessGroup;
use crate::io::agreement::{agree, agree_then, encode_words};
use crate::io::file::MpiFile;
use crate::io::mode::AccessDirection;

fn size_arg(file: &MpiFile, size: i64) -> Result<Bytes> {
    let size = non_negative(size, "size")?;
    file.mode.check_allows(AccessDirection::Write)?;
    file.mode.check_random_access()?;
    Ok(encode_words(&[size]))
}

pub async fn set_size(cx: &mut CallContext<'_>, args: MPI_File_set_size) -> Result<()> {
    let file = file_arg(cx, args.fh)?;
    let (group, size) = (file.exchange(), args.size);
    cx.wait(async {
        file.wait_for_pending().await;
        // A node must drop its unflushed writes beyond the size, or they would extend the file
        // again. Flushing them instead would fail when the quota is exhausted.
        let resizes = group.is_leader() || (file.spans_nodes() && file.storage.is_dirty());
        agree_then(&group, size_arg(&file, size), std::future::ready(Ok(Bytes::new()))).await?;
        let resized =
            if resizes { file.storage.resize(size.cast_unsigned()).await } else { Ok(()) };
        if file.has_failed_flush() {
            file.publish().await;
        }
        agree(&group, resized).await?;
        file.storage.refresh().await
    })
    .await
}

/// `MPI_File_preallocate`. The new range is a hole, so it does not count towards the quota yet.
pub async fn preallocate(cx: &mut CallContext<'_>, args: MPI_File_preallocate) -> Result<()> {
    let file = file_arg(cx, args.fh)?;
    let (group, size) = (file.exchange(), args.size);
    cx.wait(async {
        file.wait_for_pending().await;
        let grow = async { file.storage.grow(size.cast_unsigned()).await.map(|()| Bytes::new()) };
        agree_then(&group, size_arg(&file, size), grow).await?;
        file.storage.refresh().await
    })
    .await
}

pub async fn get_size(cx: &mut CallContext<'_>, args: MPI_File_get_size) -> Result<()> {
    let file = file_arg(cx, args.fh)?;
    let size = cx.wait(file.size()).await?;
    cx.memory().write_i64(args.size, size.cast_signed())
}

/// `MPI_File_sync`. It includes a barrier, so one call makes the writes of all ranks visible to all.
pub async fn sync(cx: &mut CallContext<'_>, args: MPI_File_sync) -> Result<()> {
    let file = file_arg(cx, args.fh)?;
    let group = file.exchange();
    cx.wait(async {
        file.wait_for_pending().await;
        agree(&group, file.flush().await).await?;
        file.state.lock().has_recent_writes = false;
        file.storage.refresh().await
    })
    .await
}

/// `MPI_File_set_atomicity`. Earlier writes are stored first, so that they cannot replace later
/// ones from other nodes.
pub async fn set_atomicity(cx: &mut CallContext<'_>, args: MPI_File_set_atomicity) -> Result<()> {
    let file = file_arg(cx, args.fh)?;
    let (group, is_atomic) = (file.exchange(), args.flag != 0);
    cx.wait(async {
        file.wait_for_pending().await;
        let flushes = is_atomic && file.spans_nodes();
        let flushed = if flushes { file.flush().await } else { Ok(()) };
        let flag = flushed.map(|()| encode_words(&[u64::from(is_atomic)]));
        agree_then(&group, flag, std::future::ready(Ok(Bytes::new()))).await
    })
    .await?;
    file.state.lock().is_atomic = is_atomic;
    Ok(())
}

pub fn get_atomicity(cx: &mut CallContext<'_>, args: MPI_File_get_atomicity) -> Result<()> {
    let file = file_arg(cx, args.fh)?;
    let is_atomic = file.state.lock().is_atomic;
    cx.memory().write_i32(args.flag, i32::from(is_atomic))
}

pub fn get_amode(cx: &mut CallContext<'_>, args: MPI_File_get_amode) -> Result<()> {
    let file = file_arg(cx, args.fh)?;
    cx.memory().write_i32(args.amode, file.mode.bits())
}

pub fn get_group(cx: &mut CallContext<'_>, args: MPI_File_get_group) -> Result<()> {
    let file = file_arg(cx, args.fh)?;
    let address = non_null(args.group)?;
    let group = ProcessGroup::in_session(file.comm.group.members().to_vec(), file.comm.session);
    let handle = cx.rank().groups.insert(group);
    let handle = handle.ok_or_else(|| MpiError::new(c::MPI_ERR_NO_MEM, "too many groups"))?;
    cx.memory().write_i32(address, handle)
}

pub async fn set_info(cx: &mut CallContext<'_>, args: MPI_File_set_info) -> Result<()> {
    let file = file_arg(cx, args.fh)?;
    let group = file.exchange();
    let updated = info::hints(cx, args.info).map(|given| file.state.lock().hints.update(&given));
    cx.wait(agree(&group, updated)).await
}

pub fn get_info(cx: &mut CallContext<'_>, args: MPI_File_get_info) -> Result<()> {
    let file = file_arg(cx, args.fh)?;
    let address = non_null(args.info_used)?;
    let hints = file.state.lock().hints.to_info();
    info::write_info(cx, address, hints)
}
