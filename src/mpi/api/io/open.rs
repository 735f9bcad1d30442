//! Opens, closes and deletes files.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use faasm_wire::protocol::PROTOCOL_0_4;
use parking_lot::Mutex;

use super::file_arg;
use super::paths::{NamedFile, file_name_arg, namespace};
use crate::api::comm::construct::register_members;
use crate::api::comm::{CommPlan, intracomm};
use crate::api::context::CallContext;
use crate::api::env::info;
use crate::arguments::*;
use crate::comm::Communicator;
use crate::constants as c;
use crate::engine::RankEndpoint;
use crate::error::{MpiError, Result, error};
use crate::exchange::{ExchangeGroup, class_of};
use crate::io::agreement::{agree_then, decode_words, encode_words};
use crate::io::file::{MpiFile, MpiFileState};
use crate::io::hints::FileHints;
use crate::io::mode::AccessMode;
use crate::io::recall::RecallServer;
use crate::io::storage::FileStorage;
use crate::rma::SharedCounter;

/// The same as the limit on file descriptors.
const MAX_OPEN_FILES: usize = 1024;

/// The validated arguments of `MPI_File_open`.
struct FileOpenRequest {
    file: NamedFile,
    mode: AccessMode,
    hints: FileHints,
}

/// What the first rank found when it opened the file.
#[derive(Clone, Copy)]
struct FirstOpen {
    /// The context of the file's communicator.
    context: u64,
    inode: u64,
    /// The initial value of the file pointers.
    position: u64,
}

/// `MPI_File_open`. The first rank opens or creates the file, and then the others open it.
pub async fn open(cx: &mut CallContext<'_>, args: MPI_File_open) -> Result<()> {
    let parent = intracomm(cx, args.comm)?;
    let endpoint = cx.rank().endpoint.clone();
    let group = ExchangeGroup::for_comm(&endpoint, &parent);
    let node_leaders = node_leaders(&endpoint, &parent);
    let request = match parse_request(cx, args, node_leaders.len()).await {
        Err(error @ MpiError::Terminate(_)) => return Err(error),
        request => request,
    };
    let (context, is_shared) = (CommPlan::with_new_context(cx).context, parent.group.size() > 1);
    let (request, first, storage) =
        cx.wait(open_first(&group, request, context, is_shared)).await?;

    let mut comm = Communicator::new(first.context, parent.group.clone(), parent.rank, None);
    comm.session = parent.session;
    comm.state.lock().errhandler = cx.rank().env.handlers.file;
    register_members(&endpoint, &comm, first.context);
    let opened = cx.wait(open_everywhere(&endpoint, &comm, &request, first, storage)).await;
    let (storage, shared, defers_flushes) =
        opened.inspect_err(|_| endpoint.unregister_members(first.context))?;

    let FileOpenRequest { file, mode, hints } = request;
    if let Some(regular) = storage.regular() {
        cx.state().wasi.flush_at_exit(regular);
    }
    let is_private = storage.regular().is_none_or(|regular| regular.mount.is_private());
    let may_be_opened_elsewhere =
        endpoint.has_several_homes() && !mode.has(c::MPI_MODE_UNIQUE_OPEN);
    let state = MpiFileState {
        view: Arc::default(),
        position: first.position,
        is_atomic: false,
        hints,
        has_deferrable_writes: false,
        is_view_written: false,
        has_recent_writes: false,
        is_recall_lost: false,
        unflushed: Default::default(),
        last_independent: None,
        last_collective: None,
        split: None,
    };
    let file = Arc::new(MpiFile {
        defers_flushes,
        has_remote_users: !is_private && (node_leaders.len() > 1 || may_be_opened_elsewhere),
        endpoint,
        comm: Arc::new(comm),
        storage,
        path: file.absolute_path,
        mode,
        shared,
        node_leaders,
        activity: cx.rank().io.activity.clone(),
        state: Mutex::new(state),
    });
    let io = &mut cx.rank().io;
    let handle = io.files.insert(file.clone()).ok_or_else(too_many_files)?;
    io.recall_servers.extend(RecallServer::start(&file).map(|server| (handle, server)));
    cx.memory().write_i32(args.fh, handle)
}

async fn parse_request(
    cx: &mut CallContext<'_>,
    args: MPI_File_open,
    nodes: usize,
) -> Result<FileOpenRequest> {
    cx.memory().write_i32(args.fh, c::MPI_FILE_NULL)?;
    let mode = AccessMode::parse(args.amode)?;
    let given = info::hints(cx, args.info)?;
    if cx.rank().io.files.count() >= MAX_OPEN_FILES {
        return Err(too_many_files());
    }
    let file = file_name_arg(cx, args.filename).await?;
    let max_len = c::MPI_MAX_INFO_VAL as usize - 1;
    let mut hints =
        FileHints::new(&file.name.as_bytes()[..file.name.len().min(max_len)], nodes as u64);
    hints.update(&given);
    Ok(FileOpenRequest { file, mode, hints })
}

fn too_many_files() -> MpiError {
    MpiError::new(c::MPI_ERR_IO, format!("too many open files (the maximum is {MAX_OPEN_FILES})"))
}

fn node_leaders(endpoint: &RankEndpoint, comm: &Communicator) -> Vec<u32> {
    let mut seen = HashSet::new();
    let ranks = (0..).zip(comm.group.members());
    ranks
        .filter(|(_, world)| seen.insert(endpoint.home_of(**world, comm.group.members())))
        .map(|(rank, _)| rank)
        .collect()
}

fn inode_of(storage: &FileStorage) -> u64 {
    storage.regular().map_or(u64::MAX, |file| file.cached.inode)
}

/// Checks the access modes of all ranks, and opens the file on the first. Only that rank gets the
/// storage.
async fn open_first(
    group: &ExchangeGroup,
    request: Result<FileOpenRequest>,
    context: u64,
    is_shared: bool,
) -> Result<(FileOpenRequest, FirstOpen, Option<FileStorage>)> {
    let request = match request {
        Ok(request) => request,
        Err(error) => {
            let own = Err(MpiError::Code(class_of(&error)));
            // The exchange can only report the same error.
            drop(agree_then(group, own, std::future::ready(Ok(Bytes::new()))).await);
            return Err(error);
        }
    };
    let mut opened = None;
    let action = async {
        let NamedFile { namespace, absolute_path: path, .. } = &request.file;
        let permissions = Some(request.hints.permissions());
        let storage = FileStorage::open(namespace, path, request.mode, permissions).await?;
        if is_shared && storage.regular().is_some_and(|file| file.mount.is_private()) {
            let reason = format!(
                "failed to open {path}: its directory is private to each rank; use a path in the \
                 working directory"
            );
            return error(c::MPI_ERR_BAD_FILE, reason);
        }
        let position = if request.mode.has(c::MPI_MODE_APPEND) { storage.size() } else { 0 };
        let reply = encode_words(&[context, inode_of(&storage), position]);
        opened = Some(storage);
        Ok(reply)
    };
    let mode = encode_words(&[u64::from(request.mode.bits().cast_unsigned())]);
    let reply = agree_then(group, Ok(mode), action).await;
    let reply = reply.map_err(|error| match error {
        MpiError::Mpi(class, reason) if !group.is_leader() => {
            MpiError::new(class, format!("failed to open {}: {reason}", request.file.absolute_path))
        }
        error => error,
    });
    let [context, inode, position] = decode_words::<3>(&reply?)?;
    Ok((request, FirstOpen { context, inode, position }, opened))
}

/// Opens the file on the remaining ranks, and creates the shared file pointer. Also returns
/// [`MpiFile::defers_flushes`], which the first rank decides.
async fn open_everywhere(
    endpoint: &Arc<RankEndpoint>,
    comm: &Communicator,
    request: &FileOpenRequest,
    first: FirstOpen,
    storage: Option<FileStorage>,
) -> Result<(FileStorage, SharedCounter, bool)> {
    let NamedFile { namespace, absolute_path: path, .. } = &request.file;
    let storage = match storage {
        Some(storage) => Ok(storage),
        None => FileStorage::open(namespace, path, request.mode, None).await,
    };
    let storage = storage.and_then(|storage| match inode_of(&storage) == first.inode {
        true => Ok(storage),
        false => error(c::MPI_ERR_NOT_SAME, format!("{path} is not the file that rank 0 opened")),
    });
    let shared = SharedCounter::create(endpoint, comm).await?;
    let outcome = match &storage {
        Ok(_) => Ok(Bytes::new()),
        Err(error) => Err(MpiError::Code(class_of(error))),
    };
    let set_pointer = async {
        shared.swap(first.position.cast_signed()).await?;
        let is_supported = |rank: &u32| endpoint.supports_protocol(*rank, PROTOCOL_0_4);
        let defers_flushes = endpoint.has_several_homes()
            && !request.mode.has(c::MPI_MODE_RDONLY)
            && comm.group.members().iter().all(is_supported);
        // Earlier versions always send an empty reply.
        Ok(if defers_flushes { encode_words(&[1]) } else { Bytes::new() })
    };
    let agreed = agree_then(&ExchangeGroup::for_comm(endpoint, comm), outcome, set_pointer).await;
    let storage = storage?;
    agreed.map(|reply| (storage, shared, !reply.is_empty()))
}

/// `MPI_File_close`. The handle is freed even if the call fails. Data that could not be stored is
/// retried when the rank exits, and fails the job if it is still lost then.
pub async fn close(cx: &mut CallContext<'_>, args: MPI_File_close) -> Result<()> {
    let address = non_null(args.fh)?;
    let handle = cx.memory().read_i32(address)?;
    let file = file_arg(cx, handle)?;
    let group = file.exchange();
    let namespace = namespace(cx).await?;
    let deletes = file.mode.has(c::MPI_MODE_DELETE_ON_CLOSE);
    let close = async {
        file.wait_for_pending().await;
        let flushed = if deletes { Ok(()) } else { file.flush().await };
        let is_stored = flushed.is_ok();
        let delete = async {
            let deleted =
                if deletes { FileStorage::delete(&namespace, &file.path).await } else { Ok(()) };
            match deleted {
                Err(error) if error.class() != Some(c::MPI_ERR_NO_SUCH_FILE) => Err(error),
                _ => Ok(Bytes::new()),
            }
        };
        (is_stored, agree_then(&group, flushed.map(|()| Bytes::new()), delete).await)
    };
    let (is_stored, closed) = cx.wait(close).await;
    if let Some(regular) = file.storage.regular().filter(|_| is_stored) {
        cx.state().wasi.cancel_flush_at_exit(regular);
    }
    cx.rank().io.files.remove(handle);
    cx.rank().io.recall_servers.remove(&handle);
    file.endpoint.unregister_members(file.comm.context);
    cx.memory().write_i32(address, c::MPI_FILE_NULL)?;
    if closed.is_err() {
        // The error still goes to the file's handler.
        cx.rank().p2p.error_comm = Some(file.comm.clone());
    }
    closed.map(drop)
}

/// `MPI_File_delete`. As with `unlink`, a file that is open stays usable until it is closed.
pub async fn delete(cx: &mut CallContext<'_>, args: MPI_File_delete) -> Result<()> {
    info::hints(cx, args.info)?;
    let file = file_name_arg(cx, args.filename).await?;
    cx.wait(FileStorage::delete(&file.namespace, &file.absolute_path)).await?;
    cx.state().wasi.forget_unlinked();
    Ok(())
}
