//! What the parts of a backup and a restore have in common.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use faasm_handles::{ComponentError, NodeHandles};
use faasm_state::overview::{NodeOverview, StateOverview};
use faasm_types::id::{Name, NodeId};
use faasm_wire::consensus::{CommandResponse, ConsensusCommand};
use faasm_wire::protocol::PROTOCOL_0_4;
use faasm_wire::state::shards::{FILE_KEY_PREFIX, StateKey};
use faasm_wire::state::{ListValues, ListedValue, MAX_LISTED};
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use crate::error::{BackupError, invalid_record, state_error};

/// The timeout of one step. It outlasts an election and a failover.
pub const STEP_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause before a read is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Concurrent writes share their fsyncs.
const MAX_WRITES: usize = 64;
const MAX_WRITE_BYTES: usize = 8 << 20;

/// Waits until the local replica has every committed change of users and functions.
pub async fn catch_up(handles: &NodeHandles) -> Result<u64, BackupError> {
    Ok(handles.consensus.read_barrier(Instant::now() + STEP_TIMEOUT).await?)
}

/// Decides whether a read that has failed is repeated. Failovers can follow each other, so that one
/// request times out although the cluster never loses its quorum.
#[derive(Default)]
pub struct OutageRetries {
    first_failure: Option<Instant>,
}

impl OutageRetries {
    /// Pauses before the next attempt, or returns the error if there should be none. A node without
    /// a session gives up sooner, so that the client can turn to another.
    pub async fn pause(
        &mut self,
        handles: &NodeHandles,
        error: BackupError,
    ) -> Result<(), BackupError> {
        let failing_for = self.first_failure.get_or_insert_with(Instant::now).elapsed();
        let timeout =
            if handles.consensus.session_is_live() { STEP_TIMEOUT } else { STEP_TIMEOUT / 3 };
        if !error.is_outage() || failing_for >= timeout {
            return Err(error);
        }
        tokio::time::sleep(RETRY_DELAY).await;
        Ok(())
    }
}

/// Repeats a read for as long as [`OutageRetries`] allows.
pub async fn outlast_outage<T, F: Future<Output = Result<T, BackupError>>>(
    handles: &NodeHandles,
    read: impl Fn() -> F,
) -> Result<T, BackupError> {
    let mut retries = OutageRetries::default();
    loop {
        let error = match read().await {
            Ok(found) => return Ok(found),
            Err(error) => error,
        };
        retries.pause(handles, error).await?;
    }
}

/// Commits a command, which must be accepted.
pub async fn commit(
    handles: &NodeHandles,
    command: ConsensusCommand,
) -> Result<(), ComponentError> {
    match handles.consensus.propose(command, Instant::now() + STEP_TIMEOUT).await?.response {
        CommandResponse::Done => Ok(()),
        CommandResponse::Rejected(reason) | CommandResponse::OverQuota(reason) => {
            Err(ComponentError::Rejected(reason))
        }
        other => Err(ComponentError::internal(format!("unexpected response {other:?}"))),
    }
}

/// The next page of the values of all users.
pub async fn list_values(
    handles: &NodeHandles,
    prefix: &str,
    after: Option<StateKey>,
) -> Result<Vec<ListedValue>, BackupError> {
    let overview = NodeOverview::new(handles.state.clone(), handles.consensus.clone());
    let list = ListValues { user: String::new(), prefix: prefix.into(), after, limit: MAX_LISTED };
    let read = || async {
        let page = overview.list(list.clone(), Instant::now() + STEP_TIMEOUT).await;
        page.map_err(|error| state_error("the list of values", &error))
    };
    outlast_outage(handles, read).await
}

/// The names that have a file tree, whether or not they are registered users.
pub async fn tree_owners(handles: &NodeHandles) -> Result<BTreeSet<Name>, BackupError> {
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

/// Fails unless all members can store actors and parse the settings of their functions.
pub fn require_actor_support(handles: &NodeHandles) -> Result<(), BackupError> {
    match handles.consensus.cluster_version().allows(PROTOCOL_0_4) {
        true => Ok(()),
        false => Err(invalid_record(
            "the backup has actors; run `faasm upgrade finalize`, and then restore it again",
        )),
    }
}

/// Writes that run concurrently, bounded in number and size. Dropping it aborts them.
pub struct WritePool {
    runtime: Handle,
    tasks: JoinSet<(usize, Result<(), BackupError>)>,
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
        write: impl Future<Output = Result<(), BackupError>> + Send + 'static,
    ) -> Result<(), BackupError> {
        while self.tasks.len() >= MAX_WRITES || self.bytes >= MAX_WRITE_BYTES {
            self.join_one().await?;
        }
        self.bytes += bytes;
        self.tasks.spawn_on(async move { (bytes, write.await) }, &self.runtime);
        Ok(())
    }

    /// Waits for all writes.
    pub async fn drain(&mut self) -> Result<(), BackupError> {
        while !self.tasks.is_empty() {
            self.join_one().await?;
        }
        Ok(())
    }

    async fn join_one(&mut self) -> Result<(), BackupError> {
        let Some(joined) = self.tasks.join_next().await else { return Ok(()) };
        let (bytes, result) = joined.map_err(ComponentError::internal)?;
        self.bytes -= bytes;
        result
    }
}
