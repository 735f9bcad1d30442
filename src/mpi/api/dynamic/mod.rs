//! Process creation and management, within one job. The root of each call sends a request to the
//! job's launcher, and broadcasts the reply to its group.
//!
//! | module | responsibility |
//! |---|---|
//! | `spawn` | `MPI_Comm_spawn`, `MPI_Comm_spawn_multiple` |
//! | `command` | resolving a command, its arguments and its info keys |
//! | `keys` | parsers of info values; pure |
//! | `ports` | ports, connections and service names |

mod command;
mod keys;
mod ports;
mod spawn;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use faasm_instance::ranks::ProcessManager;
use faasm_wire::mpi::processes::{
    GroupOffer, ProcessError, ProcessReply, ProcessRequest, SpawnedRank,
};

use super::comm::{CommPlan, ParentComm, intracomm, write_comm};
use crate::api::context::CallContext;
use crate::api::handler::{HandlerTable, handlers};
use crate::api::rank::MpiRank;
use crate::arguments::*;
use crate::comm::{Communicator, Errhandler};
use crate::constants as c;
use crate::engine::RankRequest;
use crate::error::{MpiError, Result, error};
use crate::exchange::{ExchangeGroup, class_of};
use crate::group::ProcessGroup;
use crate::image::persist;

pub const TABLE: HandlerTable = handlers! {
    MPI_Comm_spawn => Wait(spawn::single),
    MPI_Comm_spawn_multiple => Wait(spawn::multiple),
    MPI_Comm_get_parent => Now(get_parent),
    MPI_Open_port => Wait(ports::open),
    MPI_Close_port => Wait(ports::close),
    MPI_Comm_accept => Wait(ports::accept),
    MPI_Comm_connect => Wait(ports::connect),
    MPI_Publish_name => Wait(ports::publish),
    MPI_Unpublish_name => Wait(ports::unpublish),
    MPI_Lookup_name => Wait(ports::lookup),
    MPI_Comm_join => Now(ports::join),
};

/// How a rank was started, and how it reaches its launcher.
#[derive(Default)]
pub struct DynamicApiState {
    /// `None` outside a job, as is `universe`.
    pub manager: Option<Arc<dyn ProcessManager>>,
    pub universe: Option<u32>,
    pub spawned: Option<Box<SpawnedRank>>,
    /// The handle of the intercommunicator to the parents.
    parent: Option<i32>,
    /// Requests that were freed before they were complete, with their contexts.
    pub freed: Vec<(u64, Arc<RankRequest>)>,
}

impl DynamicApiState {
    /// Forgets the parent communicator if this is its handle.
    pub fn on_comm_freed(&mut self, handle: i32) {
        self.parent.take_if(|parent| *parent == handle);
    }

    /// Removes and returns the freed requests that are not complete.
    pub fn take_freed(&mut self) -> Vec<Arc<RankRequest>> {
        self.freed.drain(..).map(|(_, request)| request).filter(|it| !it.is_done()).collect()
    }

    /// Tracks requests whose handle is freed, so that `MPI_Comm_disconnect` can wait for them.
    pub fn track_freed(&mut self, requests: impl Iterator<Item = (u64, Arc<RankRequest>)>) {
        if self.freed.len() == self.freed.capacity() {
            self.freed.retain(|(_, request)| !request.is_done());
            // Leave enough capacity that the cost of the scans stays linear.
            self.freed.reserve(self.freed.len());
        }
        self.freed.extend(requests.filter(|(_, request)| !request.is_done()));
    }
}

/// Creates the parent communicator of a spawned rank, and sets its initial error handler.
pub fn attach_parents(rank: &mut MpiRank, spawned: Box<SpawnedRank>) {
    let GroupOffer { context, members } = &spawned.parents;
    let remote = Some(ProcessGroup::new(members.clone()));
    let parent = Communicator::new(*context, rank.world.group.clone(), rank.world.rank, remote);
    parent.state.lock().name = b"MPI_COMM_PARENT".to_vec();
    let requested = spawned.process.info.iter().find(|(key, _)| key == keys::INITIAL_ERRHANDLER);
    let errhandler = requested.and_then(|(_, value)| keys::errhandler(value));
    for comm in [&parent, &*rank.world, &*rank.comm_self] {
        comm.state.lock().errhandler = errhandler.unwrap_or(Errhandler::Fatal);
    }
    super::comm::construct::register_members(&rank.endpoint, &parent, parent.context);
    rank.dynamic.parent = rank.comms.insert(Arc::new(parent));
    rank.dynamic.spawned = Some(spawned);
}

fn get_parent(cx: &mut CallContext<'_>, args: MPI_Comm_get_parent) -> Result<()> {
    let parent = cx.rank().dynamic.parent.unwrap_or(c::MPI_COMM_NULL);
    cx.memory().write_i32(args.parent, parent)
}

/// Sends a request to the launcher and waits for the reply. A failure has the given error class.
async fn request(
    cx: &mut CallContext<'_>,
    request: ProcessRequest,
    timeout: Option<Duration>,
    class: i32,
) -> Result<ProcessReply> {
    let result = match cx.rank().dynamic.manager.clone() {
        Some(manager) => cx.wait(manager.request(request, timeout)).await,
        None => Err(ProcessError::NoJob),
    };
    result.map_err(|error| MpiError::new(class, error.to_string()))
}

fn unexpected_reply() -> MpiError {
    MpiError::new(c::MPI_ERR_INTERN, "the job's launcher sent an unexpected reply")
}

/// A collective call that connects a group to another one, through its root.
struct RootedCall {
    comm: Arc<Communicator>,
    participants: ExchangeGroup,
    /// Where the handle of the intercommunicator is written.
    output: u32,
}

impl RootedCall {
    /// Validates the arguments, and writes `MPI_COMM_NULL` to `output`.
    fn begin(cx: &mut CallContext<'_>, root: i32, comm: i32, output: u32) -> Result<Self> {
        let comm = intracomm(cx, comm)?;
        let size = comm.group.size();
        let Some(root) = u32::try_from(root).ok().filter(|root| *root < size) else {
            return error(c::MPI_ERR_ROOT, format!("invalid root {root} (group size {size})"));
        };
        let output = non_null(output)?;
        cx.memory().write_i32(output, c::MPI_COMM_NULL)?;
        let participants = ExchangeGroup::for_comm(&cx.rank().endpoint, &comm).with_leader(root);
        Ok(Self { comm, participants, output })
    }

    fn is_root(&self) -> bool {
        self.participants.is_leader()
    }

    fn offer(&self, cx: &mut CallContext<'_>) -> GroupOffer {
        let context = CommPlan::with_new_context(cx).context;
        GroupOffer { context, members: self.comm.group.members().to_vec() }
    }

    /// Returns the root's payload on every rank. Only the root passes `Some`.
    async fn share(&self, cx: &mut CallContext<'_>, own: Option<Result<Bytes>>) -> Result<Bytes> {
        let payload = own.as_ref().map(|own| own.as_ref().map_err(class_of).cloned());
        let shared = cx.wait(self.participants.broadcast(payload)).await;
        // The root's own error is more specific than the error of the broadcast.
        own.transpose()?;
        shared
    }

    /// Creates the intercommunicator from the plan's context and remote group.
    fn finish(self, cx: &mut CallContext<'_>, plan: CommPlan) -> Result<()> {
        let (local, remote) = (self.comm.group.clone(), ProcessGroup::new(plan.group));
        let comm = ParentComm(self.comm).create_child(cx, plan.context, local, Some(remote));
        write_comm(cx, self.output, comm)
    }
}

persist! { struct DynamicApiState { universe, spawned, parent, freed } rebuilt { manager } }
