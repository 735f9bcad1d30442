//! Creates and frees windows.
//!
//! Creation takes two allgathers on the parent communicator. The first fixes the context and the
//! sizes. The second, after each rank has exposed its memory, gives the addresses. A rank that runs
//! out of memory still takes part in both, so that the call fails on all ranks.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::active::barrier;
use super::hints;
use super::state::{ExposureEpoch, MemberMemory, RankWindow, flush_window};
use super::storage::{Flavor, MAX_SHARED_ALIGNMENT, SharedLayout, WindowStorage};
use crate::api::context::CallContext;
use crate::api::env::info;
use crate::api::{attributes, comm};
use crate::arguments::*;
use crate::comm::Communicator;
use crate::constants as c;
use crate::error::{MpiError, Result, error};
use crate::exchange::{self, ExchangeGroup};
use crate::hints::{InfoHints, alignment};
use crate::rma::{Completion, Epochs, Window, WindowSetup};

/// This rank's arguments to a constructor.
struct WindowArguments {
    flavor: Flavor,
    parent: Arc<Communicator>,
    /// `base` is meaningful only for `MPI_Win_create`.
    memory: MemberMemory,
    hints: InfoHints,
    /// Where the handle is written.
    output: u32,
}

impl WindowArguments {
    fn parse(
        cx: &mut CallContext<'_>,
        flavor: Flavor,
        (size, unit): (i64, i64),
        (info, comm): (i32, i32),
        output: u32,
    ) -> Result<Self> {
        let parent = comm::intracomm(cx, comm)?;
        let hints = info::hints(cx, info)?;
        let Ok(size) = u32::try_from(size) else {
            return error(c::MPI_ERR_SIZE, format!("invalid size {size}"));
        };
        let Ok(displacement_unit @ 1..) = u32::try_from(unit) else {
            return error(c::MPI_ERR_DISP, format!("invalid displacement unit {unit}"));
        };
        cx.memory().write_i32(output, c::MPI_WIN_NULL)?;
        let memory = MemberMemory { base: 0, size, displacement_unit };
        Ok(Self { flavor, parent, memory, hints, output })
    }

    fn alignment(&self) -> u32 {
        let requested = alignment(&self.hints);
        if self.flavor == Flavor::Shared { requested.min(MAX_SHARED_ALIGNMENT) } else { requested }
    }
}

pub async fn create(cx: &mut CallContext<'_>, args: MPI_Win_create) -> Result<()> {
    let size = (args.size, args.disp_unit);
    let mut arguments =
        WindowArguments::parse(cx, Flavor::Created, size, (args.info, args.comm), args.win)?;
    arguments.memory.base = args.base;
    check_exposable(cx, arguments.memory.base, arguments.memory.size)?;
    build(cx, arguments).await.map(drop)
}

pub async fn create_dynamic(cx: &mut CallContext<'_>, args: MPI_Win_create_dynamic) -> Result<()> {
    let arguments =
        WindowArguments::parse(cx, Flavor::Dynamic, (0, 1), (args.info, args.comm), args.win)?;
    build(cx, arguments).await.map(drop)
}

/// `MPI_Win_allocate` and `MPI_Win_allocate_shared`
pub async fn allocate(
    cx: &mut CallContext<'_>,
    args: MPI_Win_allocate,
    flavor: Flavor,
) -> Result<()> {
    let size = (args.size, args.disp_unit);
    let arguments = WindowArguments::parse(cx, flavor, size, (args.info, args.comm), args.win)?;
    cx.write_pointer(args.baseptr, 0_u32)?;
    let endpoint = &cx.rank().endpoint;
    let home_of = |rank| endpoint.home_of(rank, arguments.parent.group.members());
    let is_local = |rank: &u32| home_of(*rank) == home_of(endpoint.rank());
    if flavor == Flavor::Shared && !arguments.parent.group.members().iter().all(is_local) {
        let reason = "the ranks are not all on one node; split the communicator with \
                      MPI_Comm_split_type and MPI_COMM_TYPE_SHARED";
        return error(c::MPI_ERR_RMA_SHARED, reason);
    }
    let base = build(cx, arguments).await?;
    cx.write_pointer(args.baseptr, base)
}

/// Fails unless a range is within the program's memory.
pub fn check_exposable(cx: &CallContext<'_>, base: u32, size: u32) -> Result<()> {
    let end = u64::from(base) + u64::from(size);
    if size > 0 && (base == 0 || end > cx.memory().handle().len()) {
        let reason = format!("the {size} bytes at {base:#x} are not in the program's memory");
        return error(c::MPI_ERR_BASE, reason);
    }
    Ok(())
}

/// Creates the window on all ranks, writes its handle, and returns this rank's base address.
async fn build(cx: &mut CallContext<'_>, arguments: WindowArguments) -> Result<u32> {
    let (flavor, parent, own) = (arguments.flavor, &arguments.parent, arguments.memory);
    let endpoint = cx.rank().endpoint.clone();
    let plan = [
        cx.rank().comm.allocate_context(endpoint.rank()),
        own.size.into(),
        own.displacement_unit.into(),
        arguments.alignment().into(),
        hints::is_true(&arguments.hints, hints::NONCONTIGUOUS).into(),
    ];
    let plan = cx.rank().rma.check_capacity().map(|()| plan);
    let plans = allgather(cx, parent, plan).await?;
    let (id, is_contiguous) =
        (plans[0][0], plans.iter().any(|[.., allows_gaps]| *allows_gaps == 0));
    let storage = match flavor {
        Flavor::Created | Flavor::Dynamic => Ok(WindowStorage::Program { base: own.base }),
        Flavor::Allocated => WindowStorage::allocate(cx, own.size, arguments.alignment()).await,
        Flavor::Shared => {
            let segments = plans.iter().map(|[_, size, _, alignment, _]| (*size, *alignment));
            let layout = SharedLayout::new(segments, is_contiguous)?;
            share_memory(cx, &arguments, id, layout).await
        }
    };
    let storage = match storage {
        Ok(storage) => storage,
        Err(error) => return allgather::<1>(cx, parent, Err(error)).await.map(|_| 0),
    };
    let base = storage.base();
    let setup = WindowSetup {
        id,
        parent_context: parent.context,
        group: parent.group.clone(),
        memory: cx.memory().clone(),
        range: base.into()..u64::from(base) + u64::from(own.size),
    };
    let core = Window::open(&endpoint, setup);
    endpoint.register_members(id, parent.group.members());
    let bases = allgather(cx, parent, Ok([base.into()])).await;
    let bases = match bases {
        Ok(bases) => bases,
        Err(error) => {
            drop(core);
            endpoint.unregister_members(id);
            storage.release(cx).await?;
            return Err(error);
        }
    };
    let members = plans.iter().zip(bases).map(|([_, size, unit, ..], [base])| MemberMemory {
        base: base as u32,
        size: *size as u32,
        displacement_unit: *unit as u32,
    });
    let handle = cx.rank().rma.insert(RankWindow {
        core,
        comm: private_comm(&arguments, id, is_contiguous),
        flavor,
        members: members.collect(),
        storage,
        epochs: Epochs::default(),
        exposure_epoch: ExposureEpoch::default(),
        active_targets: BTreeSet::new(),
        attribute_values: None,
    })?;
    cx.memory().write_i32(arguments.output, handle).map(|()| base)
}

/// Maps the memory of a shared window, which rank 0 creates.
async fn share_memory(
    cx: &mut CallContext<'_>,
    arguments: &WindowArguments,
    id: u64,
    layout: SharedLayout,
) -> Result<WindowStorage> {
    let (parent, endpoint) = (&arguments.parent, cx.rank().endpoint.clone());
    let (_created, ready) = match (parent.rank == 0).then(|| layout.create_file()).transpose() {
        Ok(file) => (file.inspect(|file| endpoint.windows().publish_file(id, file)), Ok([])),
        Err(error) => (None, Err(error)),
    };
    allgather::<0>(cx, parent, ready).await?;
    let Some(file) = endpoint.windows().find_file(id) else {
        return error(c::MPI_ERR_NO_MEM, "rank 0 failed to map the shared memory");
    };
    WindowStorage::map(cx, file, layout, (parent.rank, arguments.memory.size)).await
}

/// A window does not inherit the error handler of its communicator.
fn private_comm(arguments: &WindowArguments, id: u64, is_contiguous: bool) -> Arc<Communicator> {
    let mut info = hints::initial(&arguments.hints);
    if matches!(arguments.flavor, Flavor::Allocated | Flavor::Shared) {
        info.insert(hints::ALIGNMENT.to_vec(), arguments.alignment().to_string().into_bytes());
    }
    if arguments.flavor == Flavor::Shared {
        info.insert(hints::NONCONTIGUOUS.to_vec(), (!is_contiguous).to_string().into_bytes());
    }
    let parent = &arguments.parent;
    let mut comm = Communicator::new(id, parent.group.clone(), parent.rank, None);
    comm.session = parent.session;
    comm.state.lock().info = info;
    Arc::new(comm)
}

/// Sends some numbers, or an error, to all ranks, and returns the numbers of all ranks.
async fn allgather<const N: usize>(
    cx: &mut CallContext<'_>,
    comm: &Communicator,
    own: Result<[u64; N]>,
) -> Result<Vec<[u64; N]>> {
    let contribution = match &own {
        Ok(words) => Ok(words.iter().flat_map(|word| word.to_le_bytes()).collect::<Bytes>()),
        Err(MpiError::Terminate(_)) => return own.map(|_| Vec::new()),
        Err(error) => Err(exchange::class_of(error)),
    };
    let participants = ExchangeGroup::for_comm(&cx.rank().endpoint, comm);
    let all = cx.wait(participants.allgather(contribution)).await;
    // This rank's own error is more specific than the error of the exchange.
    own?;
    let decode = |bytes: &Bytes| -> Result<[u64; N]> {
        let words = <[[u8; 8]; N]>::try_from(bytes.as_chunks::<8>().0);
        Ok(words.map_err(|_| exchange::mismatched_calls())?.map(u64::from_le_bytes))
    };
    let all = all?;
    if all.len() != comm.group.members().len() {
        return Err(exchange::mismatched_calls());
    }
    all.iter().map(decode).collect()
}

/// `MPI_Win_free`. The window is freed even if one of its ranks has failed.
pub async fn free(cx: &mut CallContext<'_>, args: MPI_Win_free) -> Result<()> {
    let address = non_null(args.win)?;
    let handle = cx.memory().read_i32(address)?;
    cx.rank().rma.window(handle)?.epochs.check_closed()?;
    attributes::delete_window_attributes(cx, handle).await?;
    let quiesced = quiesce(cx, handle).await;
    let RankWindow { core, comm, storage, attribute_values, .. } = *cx.rank().rma.remove(handle)?;
    drop(core);
    cx.rank().endpoint.unregister_members(comm.context);
    storage.release(cx).await?;
    if let Some(values) = attribute_values {
        cx.free(values).await?;
    }
    cx.memory().write_i32(address, c::MPI_WIN_NULL)?;
    quiesced.inspect_err(|_| cx.rank().p2p.error_comm = Some(comm))
}

/// Keeps the windows that the program has not freed accessible until all their ranks have called
/// `MPI_Finalize`. The failure of a rank is not an error of that call.
pub async fn finalize(cx: &mut CallContext<'_>) -> Result<()> {
    let mut result = Ok(());
    for handle in cx.rank().rma.handles_by_context() {
        let is_failure = |error: &MpiError| {
            matches!(error.class(), Some(c::MPIX_ERR_PROC_FAILED | c::MPIX_ERR_REVOKED))
        };
        match quiesce(cx, handle).await {
            Err(error) if !is_failure(&error) => result = result.and(Err(error)),
            _ => {}
        }
    }
    result
}

/// Waits until no rank has operations in flight on a window.
async fn quiesce(cx: &mut CallContext<'_>, handle: i32) -> Result<()> {
    let flushed = flush_window(cx, handle, Completion::Remote).await;
    flushed.and(barrier(cx, handle).await)
}
