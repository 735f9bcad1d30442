//! Moves and queries the individual and the shared file pointer.

use bytes::Bytes;

use super::{ConsistencyPoint, file_arg, non_negative, publish};
use crate::api::context::CallContext;
use crate::arguments::*;
use crate::constants as c;
use crate::error::{MpiError, Result, error};
use crate::io::agreement::{agree_then, encode_words};
use crate::io::file::MpiFile;

/// Returns the position that a seek from `current` leads to.
async fn seek_target(file: &MpiFile, current: u64, offset: i64, whence: i32) -> Result<u64> {
    let origin = match whence {
        c::MPI_SEEK_SET => 0,
        c::MPI_SEEK_CUR => current,
        c::MPI_SEEK_END => {
            let size = file.size().await?;
            file.view().end_position(size)
        }
        _ => return error(c::MPI_ERR_ARG, format!("invalid `whence` {whence}")),
    };
    let target = origin.checked_add_signed(offset).filter(|it| i64::try_from(*it).is_ok());
    target.ok_or_else(|| MpiError::arg(format!("offset {offset} leads outside the view")))
}

pub async fn seek(cx: &mut CallContext<'_>, args: MPI_File_seek) -> Result<()> {
    let file = file_arg(cx, args.fh)?;
    file.mode.check_random_access()?;
    if args.whence == c::MPI_SEEK_END {
        publish(cx, ConsistencyPoint::Acquire).await;
    }
    let current = file.state.lock().position;
    let target = cx.wait(seek_target(&file, current, args.offset, args.whence)).await?;
    file.state.lock().position = target;
    Ok(())
}

pub async fn seek_shared(cx: &mut CallContext<'_>, args: MPI_File_seek_shared) -> Result<()> {
    let file = file_arg(cx, args.fh)?;
    let (group, offset, whence) = (file.exchange(), args.offset, args.whence);
    let words = [offset.cast_unsigned(), u64::from(whence.cast_unsigned())];
    let arguments = file.mode.check_random_access().map(|()| encode_words(&words));
    let seek = async {
        let current = file.shared.fetch_add(0).await?.cast_unsigned();
        let target = seek_target(&file, current, offset, whence).await?;
        file.shared.swap(target.cast_signed()).await.map(|_| Bytes::new())
    };
    cx.wait(agree_then(&group, arguments, seek)).await.map(drop)
}

pub fn get_position(cx: &mut CallContext<'_>, args: MPI_File_get_position) -> Result<()> {
    let file = file_arg(cx, args.fh)?;
    file.mode.check_random_access()?;
    let position = file.state.lock().position;
    cx.memory().write_i64(args.offset, position.cast_signed())
}

pub async fn get_position_shared(
    cx: &mut CallContext<'_>,
    args: MPI_File_get_position_shared,
) -> Result<()> {
    let file = file_arg(cx, args.fh)?;
    file.mode.check_random_access()?;
    let position = cx.wait(file.shared.fetch_add(0)).await?;
    cx.memory().write_i64(args.offset, position)
}

pub fn get_byte_offset(cx: &mut CallContext<'_>, args: MPI_File_get_byte_offset) -> Result<()> {
    let view = file_arg(cx, args.fh)?.view();
    let offset = view.offset_of(non_negative(args.offset, "offset")?)?;
    cx.memory().write_i64(args.disp, offset.cast_signed())
}
