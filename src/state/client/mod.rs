//! The client of the global tier. It routes each operation to the primary of the key's shard,
//! retries until the deadline, and numbers writes so that retries are idempotent.
//!
//! | Module | Purpose |
//! |---|---|
//! | `write_ids` | The numbers of writes |
//! | `grants` | Global locks |
//! | `rows` | Storage of durable calls |

pub(crate) mod grants;
mod rows;
mod write_ids;

use std::ops::Range;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_net::{ReplyBody, RequestError};
use faasm_types::id::NodeId;
use faasm_util::clock;
use faasm_wire::state::shards::{ShardId, StateKey};
use faasm_wire::state::{
    OpRejection, OwnerRequest, OwnerResponse, PullOp, StateNodeRequest, StateNodeResponse, ValueOp,
    ValueVersion, WriteOp, WriteOutcome,
};
use tokio::runtime::Handle;
use tokio::time::{sleep_until, timeout_at};

use self::write_ids::{WriteNumber, WriteNumbers};
use crate::attempts::{PrimarySession, UnsettledAttempts};
use crate::driver::ShardDriverHandle;
use crate::global::{Destination, GlobalTier, StateError, StateFuture};
use crate::ports::NodePorts;

/// The delay before a retry, unless the shard table changes first.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// The timeout of one attempt. The next attempt goes to whichever node is the primary then.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// The most time that a primary is given for one request.
const MAX_REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Sends operations to the primaries of shards. Each node has one client.
pub struct StateClient {
    ports: NodePorts,
    runtime: Handle,
    driver: ShardDriverHandle,
    numbers: WriteNumbers,
}

#[derive(Debug, thiserror::Error)]
enum PrimaryRequestError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("node {0} sent an unexpected reply")]
    Unexpected(NodeId),
}

enum ShardAttemptOutcome {
    Done(OwnerResponse, ReplyBody),
    Rejected(PrimarySession, OpRejection),
    /// The operation was not performed.
    Retry(String),
    /// The primary may have performed the operation, or may still do so.
    Indeterminate(String),
    /// Like `Indeterminate`, but the primary may process the request even after the next attempt.
    Unanswered(PrimarySession, String),
    /// Like `Indeterminate`, but a retry cannot help because the writer's session has expired.
    SessionExpired(String),
}

impl StateClient {
    pub fn new(ports: NodePorts, runtime: Handle, driver: ShardDriverHandle) -> Self {
        Self { ports, runtime, driver, numbers: WriteNumbers::default() }
    }

    /// Retries a request until a complete reply arrives or the deadline passes.
    pub(crate) async fn request(
        &self,
        to: &Destination,
        op: ValueOp,
        body: Bytes,
    ) -> Result<(OwnerResponse, Bytes), StateError> {
        loop {
            let (reply, bytes) = self.request_head(to, &op, &body).await?;
            let until = to.deadline.min(clock::now() + ATTEMPT_TIMEOUT);
            // Only reads have a reply body, and they are safe to retry.
            if let Ok(Some(bytes)) = timeout_at(until.into(), bytes.read_to_end()).await {
                return Ok((reply, bytes));
            }
        }
    }

    /// Like [`Self::request`], but returns as soon as the head of the reply arrives.
    async fn request_head(
        &self,
        to: &Destination,
        op: &ValueOp,
        body: &Bytes,
    ) -> Result<(OwnerResponse, ReplyBody), StateError> {
        let mut last_error = String::from("no primary was found");
        let mut unsettled = UnsettledAttempts::new(op);
        loop {
            let now = clock::now();
            if now >= to.deadline {
                return Err(unsettled.expired(last_error));
            }
            let remaining = (to.deadline - now).min(MAX_REQUEST_TIMEOUT);
            let request = OwnerRequest {
                key: (*to.key).clone(),
                proof: to.proof,
                op: op.clone(),
                wait_ms: u32::try_from(remaining.as_millis()).unwrap_or(u32::MAX),
            };
            match self.try_once(to.key.shard(), request, body.clone(), to.deadline).await {
                ShardAttemptOutcome::Rejected(primary, rejection) => {
                    return Err(unsettled.rejected(primary, rejection));
                }
                ShardAttemptOutcome::Done(reply, bytes) => return Ok((reply, bytes)),
                ShardAttemptOutcome::Retry(reason) => last_error = reason,
                ShardAttemptOutcome::Indeterminate(reason) => {
                    last_error = reason;
                    unsettled.record_failure();
                }
                ShardAttemptOutcome::Unanswered(primary, reason) => {
                    last_error = reason;
                    unsettled.record_unanswered(primary);
                }
                ShardAttemptOutcome::SessionExpired(reason) => {
                    return Err(StateError::Indeterminate(reason));
                }
            }
            let retry_at = (clock::now() + RETRY_DELAY).min(to.deadline);
            // Retry early if the table changes, because it may name another primary.
            let mut table = self.ports.consensus.watch_shards();
            table.mark_unchanged();
            let _ = timeout_at(retry_at.into(), table.changed()).await;
        }
    }

    async fn try_once(
        &self,
        shard: ShardId,
        request: OwnerRequest,
        body: Bytes,
        deadline: Instant,
    ) -> ShardAttemptOutcome {
        let Some(entry) = self.ports.consensus.shard(shard) else {
            return ShardAttemptOutcome::Retry("the shard table is not initialised yet".into());
        };
        let primary = PrimarySession {
            node: entry.owner,
            opened: self.ports.consensus.session_of(entry.owner),
        };
        let until = deadline.min(clock::now() + ATTEMPT_TIMEOUT);
        // A primary performs no new writes for an expired session, so its reply is final.
        let session = self.ports.consensus.own_session();
        let session_expired =
            matches!(&request.op, ValueOp::Write { id, .. } if session != Some(id.session));
        let (reply, bytes) = if entry.owner == self.ports.me {
            match timeout_at(until.into(), self.driver.request(request, body, until)).await {
                Ok((reply, bytes)) => (reply, bytes.into()),
                Err(_) => {
                    let reason =
                        format!("timed out waiting for the primary of {shard} on this node");
                    return ShardAttemptOutcome::Unanswered(primary, reason);
                }
            }
        } else {
            match self.request_peer(entry.owner, request, body, until).await {
                Ok(response) => response,
                Err(PrimaryRequestError::Request(
                    error @ (RequestError::TimedOut(_) | RequestError::Lost(_)),
                )) => {
                    return ShardAttemptOutcome::Unanswered(primary, error.to_string());
                }
                Err(error) => return ShardAttemptOutcome::Indeterminate(error.to_string()),
            }
        };
        match reply {
            OwnerResponse::Rejected(OpRejection::NotOwner) => {
                let reason = format!(
                    "node {} is not currently serving {shard}; if this persists, see `faasm cluster status`",
                    entry.owner
                );
                ShardAttemptOutcome::Retry(reason)
            }
            OwnerResponse::Rejected(OpRejection::Unavailable(reason)) if session_expired => {
                ShardAttemptOutcome::SessionExpired(reason)
            }
            OwnerResponse::Rejected(OpRejection::Unavailable(reason)) => {
                ShardAttemptOutcome::Indeterminate(reason)
            }
            OwnerResponse::Rejected(rejection) => ShardAttemptOutcome::Rejected(primary, rejection),
            reply => ShardAttemptOutcome::Done(reply, bytes),
        }
    }

    async fn request_peer(
        &self,
        primary: NodeId,
        request: OwnerRequest,
        body: Bytes,
        until: Instant,
    ) -> Result<(OwnerResponse, ReplyBody), PrimaryRequestError> {
        let request = StateNodeRequest::Owner(request);
        match self.ports.network.request(primary, &request, body, until).await? {
            (StateNodeResponse::Owner(response), body) => Ok((response, body)),
            _ => Err(PrimaryRequestError::Unexpected(primary)),
        }
    }

    /// Assigns a number to a write. Waits for a live session, and for the oldest write in flight if
    /// the window is full.
    async fn next_write_number(
        &self,
        shard: ShardId,
        deadline: Instant,
    ) -> Result<WriteNumber<'_>, StateError> {
        loop {
            let session = self.ports.consensus.own_session();
            let session = session.filter(|_| self.ports.consensus.session_is_live());
            if let Some(number) = session.and_then(|session| self.numbers.next(shard, session)) {
                return Ok(number);
            }
            if let Some(reason) = self.ports.consensus.failure() {
                let reason = format!("this node has failed and must be restarted: {reason}");
                return Err(StateError::Unavailable(reason));
            }
            let retry_at = clock::now() + RETRY_DELAY;
            if retry_at >= deadline {
                return Err(StateError::Unavailable(match session {
                    Some(_) => {
                        format!(
                            "too many writes to {shard} are waiting behind an unacknowledged one"
                        )
                    }
                    None => {
                        "this node has no session: it cannot reach a majority of the cluster".into()
                    }
                }));
            }
            sleep_until(retry_at.into()).await;
        }
    }
}

impl GlobalTier for StateClient {
    fn runtime(&self) -> Handle {
        self.runtime.clone()
    }

    fn read(&self, to: Destination, op: ValueOp) -> StateFuture<'_, (OwnerResponse, Bytes)> {
        Box::pin(async move { self.request(&to, op, Bytes::new()).await })
    }

    fn pull(&self, to: Destination, op: PullOp) -> StateFuture<'_, (OwnerResponse, ReplyBody)> {
        Box::pin(async move { self.request_head(&to, &ValueOp::Pull(op), &Bytes::new()).await })
    }

    fn stored_version(&self, key: &StateKey) -> Option<(ValueVersion, u64)> {
        self.driver.store()?.stored_version(key)
    }

    fn read_stored(
        &self,
        of: (&StateKey, ValueVersion),
        chunks: Range<u64>,
        into: &mut [u8],
    ) -> Option<Vec<u128>> {
        self.driver.store()?.read_stored(of, chunks, into)
    }

    fn write(
        &self,
        to: Destination,
        write: WriteOp,
        body: Bytes,
    ) -> StateFuture<'_, (u64, WriteOutcome)> {
        Box::pin(async move {
            let shard = to.key.shard();
            let at_capacity =
                || StateError::Unavailable(format!("too many writes to {shard} are in flight"));
            let permit = timeout_at(to.deadline.into(), self.numbers.acquire(shard)).await;
            let _permit = permit.ok().flatten().ok_or_else(at_capacity)?;
            let number = self.next_write_number(shard, to.deadline).await?;
            let id = number.id();
            let _retained = self.driver.own_writes().retain(shard, id, &body);
            let write = match write {
                WriteOp::Stage { push: 0, extents } => WriteOp::Stage { push: id.number, extents },
                write => write,
            };
            match self.request(&to, ValueOp::Write { id, write }, body).await? {
                (OwnerResponse::Written(written), _) => Ok((id.number, written)),
                _ => Err(StateError::Unavailable("the primary sent an unexpected reply".into())),
            }
        })
    }
}
