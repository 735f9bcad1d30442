//! Reads and writes. The standard's functions are the combinations of a direction, a positioning, a
//! synchronism and a coordination, so one handler serves them all.

use std::sync::Arc;
use std::task::{Context, Waker};

use faasm_files::tree::MAX_FILE_SIZE;
use futures_util::future::BoxFuture;

use super::datarep::{self, UserConversion};
use super::{file_arg, non_negative, publish};
use crate::api::context::CallContext;
use crate::api::p2p::status::write_status;
use crate::api::p2p::{RankTasks, RequestEntry, RequestKind, check_buffer, describe_error};
use crate::api::types;
use crate::arguments::*;
use crate::constants as c;
use crate::engine::{MemorySpan, RankRequest, RequestStatus};
use crate::error::{MpiError, Result, error};
use crate::exchange::class_of;
use crate::io::collective::CollectiveAccess;
use crate::io::file::{FileAccess, MpiFile};
use crate::io::mode::AccessDirection;
use crate::io::representation::DataRepresentation;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Positioning {
    /// At this offset.
    Explicit(i64),
    Individual,
    Shared,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Synchronism {
    /// Writes a status to this address.
    Blocking(u32),
    /// Writes a request to this address.
    Nonblocking(u32),
    /// The first half of a split collective.
    Split,
}

#[derive(Debug, Clone, Copy)]
pub struct AccessForm {
    pub direction: AccessDirection,
    pub positioning: Positioning,
    pub synchronism: Synchronism,
    pub is_collective: bool,
}

impl AccessForm {
    fn is_ordered(self) -> bool {
        self.is_collective && self.positioning == Positioning::Shared
    }
}

/// The work of an access, which results in the number of buffer bytes transferred.
type AccessWork = BoxFuture<'static, Result<u64>>;

/// Performs or starts an access.
pub async fn start(
    cx: &mut CallContext<'_>,
    fh: i32,
    buffer: BufferArguments,
    form: AccessForm,
) -> Result<()> {
    let file = file_arg(cx, fh)?;
    let (is_user_defined, is_atomic) = {
        let state = file.state.lock();
        (matches!(state.view.representation, DataRepresentation::User(_)), state.is_atomic)
    };
    // In these cases each rank accesses the file by itself, so the ranks need not coordinate.
    let is_direct = is_user_defined || is_atomic || file.comm.group.size() == 1;
    let coordinates = form.is_ordered() || (form.is_collective && !is_direct);
    let is_write = form.direction == AccessDirection::Write;
    let has_deferred = match is_write && form.is_collective && !form.is_ordered() {
        true => publish::before_collective_write(cx, &file, coordinates).await,
        false => None,
    };
    let collective = coordinates.then(|| CollectiveAccess::new(&file, has_deferred));
    let access = match prepare(cx, buffer, &file, form).await {
        Ok(access) => access,
        Err(error @ MpiError::Terminate(_)) => return Err(error),
        Err(error) => {
            if let Some(collective) = collective {
                // The other ranks must not wait for this one.
                let failure = Err(MpiError::Code(class_of(&error)));
                let work = coordinated(file.clone(), collective, failure, form);
                let request = enqueue(cx, &file, work, true);
                if matches!(form.synchronism, Synchronism::Blocking(_)) {
                    cx.wait(request.done()).await;
                }
            }
            return Err(error);
        }
    };
    let datatype = buffer.datatype;
    let conversion = UserConversion::of(&access.view.representation, form.direction, datatype);
    let work: AccessWork = match (conversion, collective) {
        (Some(conversion), collective) => {
            let access = match collective {
                Some(collective) => cx.wait(place_in_order(&file, &collective, Ok(access))).await?,
                None => access,
            };
            let transferred = Box::pin(conversion.access(cx, &file, &access)).await?;
            Box::pin(std::future::ready(Ok(transferred)))
        }
        (None, Some(collective)) => coordinated(file.clone(), collective, Ok(access), form),
        (None, None) => {
            let file = file.clone();
            Box::pin(async move { file.access(&access).await })
        }
    };
    finish(cx, &file, form, work).await
}

/// Waits for the work of a blocking call, or registers that of any other.
async fn finish(
    cx: &mut CallContext<'_>,
    file: &Arc<MpiFile>,
    form: AccessForm,
    work: AccessWork,
) -> Result<()> {
    match form.synchronism {
        Synchronism::Blocking(output) => {
            let previous = file.state.lock().last_collective.clone().filter(|_| form.is_collective);
            if let Some(previous) = previous {
                cx.wait(previous.done()).await;
            }
            let bytes = cx.wait(work).await?;
            write_status(
                cx.memory(),
                output,
                &RequestStatus { bytes, ..RequestStatus::EMPTY },
                false,
            )
        }
        Synchronism::Nonblocking(output) => {
            let entry = RequestEntry::Once(enqueue(cx, file, work, form.is_collective));
            // Like a send, an independent access may be cancelled, which has no effect, or freed,
            // in which case `MPI_Finalize` waits for it.
            let kind = if form.is_collective { RequestKind::Other } else { RequestKind::Send };
            let handle = cx.rank().p2p.insert_message(&file.comm, entry, kind)?;
            cx.memory().write_i32(output, handle)
        }
        Synchronism::Split => {
            let request = enqueue(cx, file, work, true);
            file.state.lock().split = Some((split_name(cx).to_owned(), request));
            Ok(())
        }
    }
}

/// Validates an access and advances its file pointer. An ordered access gets its position later.
async fn prepare(
    cx: &mut CallContext<'_>,
    buffer: BufferArguments,
    file: &MpiFile,
    form: AccessForm,
) -> Result<FileAccess> {
    let mut access = parse_access(cx, buffer, file, form).await?;
    let view = access.view.clone();
    let etypes = view.etypes_in(access.len)?;
    access.start = match form.positioning {
        Positioning::Explicit(offset) => {
            view.stream_start(non_negative(offset, "offset")?, access.len)?
        }
        Positioning::Individual => {
            let mut state = file.state.lock();
            let start = view.stream_start(state.position, access.len)?;
            state.position += etypes;
            start
        }
        Positioning::Shared if form.is_collective || etypes == 0 => 0,
        Positioning::Shared => {
            let position = cx.wait(file.shared.fetch_add(etypes.cast_signed())).await?;
            view.stream_start(position.cast_unsigned(), access.len)?
        }
    };
    Ok(access)
}

async fn parse_access(
    cx: &mut CallContext<'_>,
    buffer: BufferArguments,
    file: &MpiFile,
    form: AccessForm,
) -> Result<FileAccess> {
    let BufferArguments { address, count, datatype: handle } = buffer;
    let count = element_count(count)?;
    let datatype = types::committed_datatype(cx, handle)?;
    file.mode.check_allows(form.direction)?;
    if form.positioning != Positioning::Shared {
        file.mode.check_random_access()?;
    }
    match form.synchronism {
        Synchronism::Nonblocking(output) => {
            non_null(output)?;
            cx.rank().p2p.check_capacity()?;
        }
        Synchronism::Split if file.state.lock().split.is_some() => {
            return error(c::MPI_ERR_IO, "the file already has an active split collective");
        }
        _ => {}
    }
    let view = file.view();
    let representation = &view.representation;
    let element_size = if UserConversion::of(representation, form.direction, handle).is_some() {
        datarep::load_extents(cx, representation, &datatype).await?;
        representation.file_layout(&datatype, &cx.rank().io.layout_budget)?.size()
    } else if matches!(representation, DataRepresentation::External32) {
        datatype.external_size()
    } else {
        datatype.size()
    };
    let Some(len) = element_size.checked_mul(count).filter(|len| *len <= MAX_FILE_SIZE) else {
        return error(c::MPI_ERR_COUNT, format!("count {count} exceeds the maximum file size"));
    };
    let (memory, address) = (cx.memory().clone(), u64::from(address));
    let span = MemorySpan { memory, address, count, datatype };
    // A buffer of a predefined datatype is checked in advance, so that nothing of it is written.
    let is_checked =
        form.direction == AccessDirection::Write && span.datatype.as_predefined().is_some();
    check_buffer(&span, handle, is_checked)?;
    let len = if view.is_empty() { 0 } else { len };
    Ok(FileAccess { direction: form.direction, span, view, start: 0, len })
}

fn coordinated(
    file: Arc<MpiFile>,
    collective: CollectiveAccess,
    access: Result<FileAccess>,
    form: AccessForm,
) -> AccessWork {
    Box::pin(async move {
        if !form.is_ordered() {
            return collective.run(&file, access).await;
        }
        let access = place_in_order(&file, &collective, access).await?;
        file.access(&access).await
    })
}

/// Gives an ordered access its position.
async fn place_in_order(
    file: &MpiFile,
    collective: &CollectiveAccess,
    access: Result<FileAccess>,
) -> Result<FileAccess> {
    let etypes = match &access {
        Ok(access) => access.view.etypes_in(access.len),
        Err(error) => Err(MpiError::Code(class_of(error))),
    };
    let position = collective.reserve_in_order(file, etypes).await;
    let mut access = access?;
    access.start = access.view.stream_start(position?, access.len)?;
    Ok(access)
}

/// Runs work in the background, after the file's earlier work of the same kind.
fn enqueue(
    cx: &mut CallContext<'_>,
    file: &MpiFile,
    work: AccessWork,
    is_collective: bool,
) -> Arc<RankRequest> {
    let request = RankRequest::pending();
    let previous = match is_collective {
        true => file.state.lock().last_collective.replace(request.clone()),
        false => file.state.lock().last_independent.replace(request.clone()),
    };
    let completed = request.clone();
    let mut task = Box::pin(async move {
        if let Some(previous) = previous {
            previous.done().await;
        }
        match work.await {
            Ok(bytes) => completed.complete(RequestStatus { bytes, ..RequestStatus::EMPTY }, None),
            Err(error) => completed.fail(class_of(&error)),
        }
    });
    // A small access that the cache can serve needs no task.
    if task.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
        RankTasks::spawn(cx, task);
    }
    request
}

/// Returns the name that the two halves of a split collective share.
fn split_name(cx: &CallContext<'_>) -> &'static str {
    cx.function_name().trim_end_matches("_c").trim_end_matches("_begin").trim_end_matches("_end")
}

/// The second half of any split collective.
pub async fn end_split(cx: &mut CallContext<'_>, args: MPI_File_read_all_end) -> Result<()> {
    let file = file_arg(cx, args.fh)?;
    let name = split_name(cx);
    let active = file.state.lock().split.take_if(|(active, _)| *active == name);
    let Some((_, request)) = active else {
        return error(c::MPI_ERR_IO, format!("the file has no active {name}_begin"));
    };
    let status = cx.wait(request.done()).await;
    match status.error {
        c::MPI_SUCCESS => write_status(cx.memory(), args.status, &status, false),
        class => error(class, describe_error(class)),
    }
}
