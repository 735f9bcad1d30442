//! What the parts of a backup and a restore have in common.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::time::{Duration, Instant};

use faasm_files::FileError;
use faasm_handles::NodeHandles;
use faasm_state::global::StateError;
use faasm_state::overview::{NodeOverview, StateOverview};
use faasm_types::errno::Errno;
use faasm_types::id::{Name, NodeId};
use faasm_wire::consensus::{CommandResponse, ConsensusCommand};
use faasm_wire::shards::{FILE_KEY_PREFIX, StateKey};
use faasm_wire::state::{ListValues, ListedValue, MAX_LISTED, OpRejection};
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use crate::error::ApiError;

/// The timeout of one step. It outlasts an election and a failover.
pub const STEP_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a listing is tried, because it fails during a failover.
pub const LIST_ATTEMPTS: usize = 5;
/// Concurrent writes share their fsyncs.
const MAX_WRITES: usize = 64;
const MAX_WRITE_BYTES: usize = 8 << 20;

/// Waits until the local replica has every committed change of users and functions.
pub async fn catch_up(handles: &NodeHandles) -> Result<u64, ApiError> {
    Ok(handles.consensus.read_barrier(Instant::now() + STEP_TIMEOUT).await?)
}

/// Commits a command, which must be accepted.
pub async fn commit(handles: &NodeHandles, command: ConsensusCommand) -> Result<(), ApiError> {
    match handles.consensus.propose(command, Instant::now() + STEP_TIMEOUT).await?.response {
        CommandResponse::Done => Ok(()),
        CommandResponse::Rejected(reason) | CommandResponse::OverQuota(reason) => {
            Err(ApiError::invalid(reason))
        }
        other => Err(ApiError::internal(format!("unexpected response {other:?}"))),
    }
}

/// The next page of the values of all users.
pub async fn list_values(
    handles: &NodeHandles,
    prefix: &str,
    after: Option<StateKey>,
) -> Result<Vec<ListedValue>, ApiError> {
    let overview = NodeOverview::new(handles.state.clone(), handles.consensus.clone());
    let list = ListValues { user: String::new(), prefix: prefix.into(), after, limit: MAX_LISTED };
    let mut page = overview.list(list.clone(), Instant::now() + STEP_TIMEOUT).await;
    for _ in 1..LIST_ATTEMPTS {
        if page.is_err() {
            page = overview.list(list.clone(), Instant::now() + STEP_TIMEOUT).await;
        }
    }
    page.map_err(|error| state_error("the list of values", &error))
}

/// The names that have a file tree, whether or not they are registered users.
pub async fn tree_owners(handles: &NodeHandles) -> Result<BTreeSet<Name>, ApiError> {
    let (prefix, mut owners, mut after) =
        (format!("{FILE_KEY_PREFIX}home/"), BTreeSet::new(), None);
    loop {
        let page = list_values(handles, &prefix, after).await?;
        let Some(last) = page.last() else { return Ok(owners) };
        // This sorts after all of the user's pieces.
        after = Some(StateKey { user: last.key.user.clone(), key: "\u{1}".into() });
        for value in &page {
            owners.insert(Name::new(&value.key.user)?);
        }
    }
}

/// Removes the nodes that this cluster does not have. Returns whether there were any.
pub fn retain_members(handles: &NodeHandles, nodes: &mut Vec<u64>) -> bool {
    let (members, before) = (handles.consensus.membership(), nodes.len());
    nodes.retain(|node| members.get(NodeId(*node)).is_some());
    nodes.len() < before
}

/// Names the object that an error is about.
pub fn about(what: impl Display, error: impl Into<ApiError>) -> ApiError {
    let error = error.into();
    let detail = format!("{what}: {}", error.error().detail);
    error.with_detail(&detail)
}

pub fn state_error(what: impl Display, error: &StateError) -> ApiError {
    let reason = match error {
        StateError::Rejected(OpRejection::TooBig(reason)) => reason.clone(),
        StateError::Rejected(OpRejection::NoSpace) => "the disks of the nodes are full".to_owned(),
        other => other.to_string(),
    };
    ApiError::new(error.errno(), format!("{what}: {reason}"))
}

pub fn file_error(user: &Name, error: FileError) -> ApiError {
    let (code, remedy) = match error {
        FileError::Quota => (Errno::Quota, "; raise the setting state.user_bytes"),
        FileError::Unavailable => (Errno::Unavailable, ""),
        _ => (Errno::Io, ""),
    };
    ApiError::new(code, format!("the files of {user}: {error}{remedy}"))
}

/// The error for a record with a valid checksum that makes no sense where it is.
pub fn misplaced_record() -> ApiError {
    ApiError::invalid("the backup has a record that is out of place")
}

/// Writes that run concurrently, bounded in number and size. Dropping it aborts them.
pub struct WritePool {
    runtime: Handle,
    tasks: JoinSet<(usize, Result<(), ApiError>)>,
    bytes: usize,
}

impl WritePool {
    pub fn new(handles: &NodeHandles) -> Self {
        Self { runtime: handles.net.runtime().clone(), tasks: JoinSet::new(), bytes: 0 }
    }

    /// Starts a write once there is capacity. The error may be that of an earlier write.
    pub async fn start(
        &mut self,
        bytes: usize,
        write: impl Future<Output = Result<(), ApiError>> + Send + 'static,
    ) -> Result<(), ApiError> {
        while self.tasks.len() >= MAX_WRITES || self.bytes >= MAX_WRITE_BYTES {
            self.join_one().await?;
        }
        self.bytes += bytes;
        self.tasks.spawn_on(async move { (bytes, write.await) }, &self.runtime);
        Ok(())
    }

    /// Waits for all writes.
    pub async fn drain(&mut self) -> Result<(), ApiError> {
        while !self.tasks.is_empty() {
            self.join_one().await?;
        }
        Ok(())
    }

    async fn join_one(&mut self) -> Result<(), ApiError> {
        let Some(joined) = self.tasks.join_next().await else { return Ok(()) };
        let (bytes, result) = joined.map_err(ApiError::internal)?;
        self.bytes -= bytes;
        result
    }
}
