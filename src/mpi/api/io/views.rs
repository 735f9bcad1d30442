//! Sets and queries file views.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::{datarep, file_arg, non_negative, publish};
use crate::api::context::CallContext;
use crate::api::env::info;
use crate::api::types;
use crate::arguments::*;
use crate::constants as c;
use crate::error::{MpiError, Result, error};
use crate::hints::InfoHints;
use crate::io::agreement::{agree, agree_then, decode_words, encode_words};
use crate::io::file::MpiFile;
use crate::io::view::FileView;
use crate::types::Datatype;

/// `MPI_File_set_view`. It resets both file pointers.
pub async fn set_view(cx: &mut CallContext<'_>, args: MPI_File_set_view) -> Result<()> {
    let file = file_arg(cx, args.fh)?;
    let may_defer = publish::before_set_view(cx, &file).await;
    let outcome = replace_view(cx, args, &file).await;
    file.activity.deferrals.fetch_add(may_defer.into(), Ordering::Release);
    outcome
}

async fn replace_view(
    cx: &mut CallContext<'_>,
    args: MPI_File_set_view,
    file: &MpiFile,
) -> Result<()> {
    let group = file.exchange();
    let (mut view, hints) = match parse_view(cx, args, file).await {
        Ok(parsed) => parsed,
        Err(error @ MpiError::Terminate(_)) => return Err(error),
        Err(error) => return cx.wait(agree(&group, Err(error))).await,
    };
    let name = Bytes::copy_from_slice(view.representation.name());
    let reply = cx.wait(async {
        file.wait_for_pending().await;
        let reset =
            async { file.shared.swap(0).await.map(|old| encode_words(&[old.cast_unsigned()])) };
        agree_then(&group, Ok(name), reset).await
    });
    let [shared_position] = decode_words::<1>(&reply.await?)?;
    if file.mode.has(c::MPI_MODE_SEQUENTIAL) {
        view.displacement = file.view().offset_of(shared_position)?.cast_signed();
    }
    let mut state = file.state.lock();
    state.view = Arc::new(view);
    state.position = 0;
    state.hints.update(&hints);
    Ok(())
}

async fn parse_view(
    cx: &mut CallContext<'_>,
    args: MPI_File_set_view,
    file: &MpiFile,
) -> Result<(FileView, InfoHints)> {
    let displacement = args.disp;
    if !file.mode.has(c::MPI_MODE_SEQUENTIAL) {
        non_negative(displacement, "displacement")?;
    } else if displacement != i64::from(c::MPI_DISPLACEMENT_CURRENT) {
        return error(c::MPI_ERR_ARG, "MPI_MODE_SEQUENTIAL requires MPI_DISPLACEMENT_CURRENT");
    }
    let handles = [args.etype, args.filetype];
    let etype = types::committed_datatype(cx, handles[0])?;
    let filetype = types::committed_datatype(cx, handles[1])?;
    let representation = datarep::find(cx, args.datarep)?;
    let hints = info::hints(cx, args.info)?;
    datarep::load_extents(cx, &representation, &etype).await?;
    datarep::load_extents(cx, &representation, &filetype).await?;
    let budget = &cx.rank().io.layout_budget;
    let mut view = FileView::new([etype, filetype], handles, representation, budget)?;
    view.displacement = displacement;
    Ok((view, hints))
}

pub fn get_view(cx: &mut CallContext<'_>, args: MPI_File_get_view) -> Result<()> {
    let view = file_arg(cx, args.fh)?.view();
    for output in [args.disp, args.etype, args.filetype, args.datarep] {
        non_null(output)?;
    }
    cx.memory().write_i64(args.disp, view.displacement)?;
    let etype = new_handle(cx, view.handles[0], &view.etype)?;
    cx.memory().write_i32(args.etype, etype)?;
    let filetype = new_handle(cx, view.handles[1], &view.filetype)?;
    cx.memory().write_i32(args.filetype, filetype)?;
    let capacity = c::MPI_MAX_DATAREP_STRING as usize;
    cx.memory().write_string(args.datarep, view.representation.name(), capacity)
}

/// Returns the original handle of a predefined datatype, and a new one for a derived datatype.
fn new_handle(cx: &mut CallContext<'_>, original: i32, datatype: &Datatype) -> Result<i32> {
    let is_predefined = datatype.components().is_empty() && datatype.size() > 0;
    types::acquire_handle(cx, if is_predefined { original } else { c::MPI_DATATYPE_NULL }, datatype)
}

pub async fn get_type_extent(
    cx: &mut CallContext<'_>,
    args: MPI_File_get_type_extent,
) -> Result<()> {
    let view = file_arg(cx, args.fh)?.view();
    let datatype = types::any_datatype(cx, args.datatype)?;
    datarep::load_extents(cx, &view.representation, &datatype).await?;
    let extent = view.representation.file_layout(&datatype, &cx.rank().io.layout_budget)?.extent();
    match args.large || cx.is_lp64() {
        true => cx.memory().write_i64(args.extent, extent),
        false => cx.memory().write_i32(args.extent, extent.try_into().unwrap_or(c::MPI_UNDEFINED)),
    }
}
