//! The client of the global tier. It routes each operation to the primary of the key's shard,
//! retries until the deadline, and numbers writes so that retries are idempotent.

use std::ops::Range;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::time::{sleep_until, timeout_at};

use super::driver::OwnedShards;
use super::global::{Destination, GlobalTier, StateError};
use super::write_ids::{WriteNumber, WriteNumbers};
use crate::consensus::Consensus;
use crate::id::NodeId;
use crate::net::{Net, ReplyBody, ServiceId};
use crate::wire;
use crate::wire::shards::{ShardId, StateKey};
use crate::wire::state::{
    NodeAnswer, NodeQuestion, OpRefusal, OwnerAnswer, OwnerRequest, PullOp, ValueOp, ValueVersion,
    WriteOp, WriteOutcome,
};

/// The delay before a retry, unless the shard table changes first.
const PAUSE: Duration = Duration::from_millis(20);
/// The timeout of one attempt. The next attempt goes to whichever node is the primary then.
const ONE_TRY: Duration = Duration::from_secs(5);
/// The most time that a primary is given for one request.
const MAX_WAIT: Duration = Duration::from_secs(60);

/// Sends operations to the primaries of shards. Each node has one client.
pub struct StateClient {
    me: NodeId,
    net: Net,
    consensus: Consensus,
    owners: OwnedShards,
    numbers: WriteNumbers,
}

enum WriteAttempt {
    Done(OwnerAnswer, ReplyBody),
    /// The operation was not performed.
    Again(String),
    /// The primary may have performed the operation, or may still do so.
    Unsure(String),
    /// Like `Indeterminate`, but a retry cannot help because the writer's session has expired.
    Over(String),
}

impl StateClient {
    pub fn new(me: NodeId, net: Net, consensus: Consensus, owners: OwnedShards) -> Self {
        Self { me, net, consensus, owners, numbers: WriteNumbers::default() }
    }

    /// Retries a request until a complete reply arrives or the deadline passes.
    pub(super) async fn ask(
        &self,
        to: &Destination,
        op: ValueOp,
        body: Bytes,
    ) -> Result<(OwnerAnswer, Bytes), StateError> {
        loop {
            let (answer, bytes) = self.ask_for_head(to, &op, &body).await?;
            let until = to.deadline.min(Instant::now() + ONE_TRY);
            // Only reads have a reply body, and they are safe to retry.
            if let Ok(Some(bytes)) = timeout_at(until.into(), bytes.whole()).await {
                return Ok((answer, bytes));
            }
        }
    }

    /// Like [`Self::request`], but returns as soon as the head of the reply arrives.
    async fn ask_for_head(
        &self,
        to: &Destination,
        op: &ValueOp,
        body: &Bytes,
    ) -> Result<(OwnerAnswer, ReplyBody), StateError> {
        let (mut why, mut unsure) = (String::from("no primary was found"), false);
        loop {
            let now = Instant::now();
            if now >= to.deadline {
                return Err(match unsure {
                    true => StateError::Unsure(why),
                    false => StateError::Unavailable(why),
                });
            }
            let left = (to.deadline - now).min(MAX_WAIT);
            let ask = OwnerRequest {
                key: (*to.key).clone(),
                proof: to.proof,
                op: op.clone(),
                wait_ms: u32::try_from(left.as_millis()).unwrap_or(u32::MAX),
            };
            match self.try_once(to.key.shard(), ask, body.clone(), to.deadline).await {
                // A primary that has stopped serving does not know the outcome of an earlier
                // attempt.
                WriteAttempt::Done(OwnerAnswer::Refused(OpRefusal::NoSpace), _) if unsure => {
                    return Err(StateError::Unsure(
                        "the disks of the shard's replicas are full".into(),
                    ));
                }
                WriteAttempt::Done(OwnerAnswer::Refused(refusal), _) => {
                    return Err(StateError::Refused(refusal));
                }
                WriteAttempt::Done(answer, bytes) => return Ok((answer, bytes)),
                WriteAttempt::Again(reason) => why = reason,
                WriteAttempt::Unsure(reason) => {
                    why = reason;
                    unsure |= matches!(op, ValueOp::Write { .. });
                }
                WriteAttempt::Over(reason) => return Err(StateError::Unsure(reason)),
            }
            let pause = (Instant::now() + PAUSE).min(to.deadline);
            // Retry early if the table changes, because it may name another primary.
            let mut table = self.consensus.watch_shards();
            table.mark_unchanged();
            let _ = timeout_at(pause.into(), table.changed()).await;
        }
    }

    async fn try_once(
        &self,
        shard: ShardId,
        ask: OwnerRequest,
        body: Bytes,
        deadline: Instant,
    ) -> WriteAttempt {
        let Some(table) = self.consensus.shard(shard) else {
            return WriteAttempt::Again("the shard table is not initialised yet".into());
        };
        let until = deadline.min(Instant::now() + ONE_TRY);
        // A primary performs no new writes for an expired session, so its reply is final.
        let session = self.consensus.own_session();
        let over = matches!(&ask.op, ValueOp::Write { id, .. } if session != Some(id.session));
        let (answer, bytes) = if table.owner == self.me {
            match timeout_at(until.into(), self.owners.ask(ask, body, until)).await {
                Ok((answer, bytes)) => (answer, bytes.into()),
                Err(_) => {
                    return WriteAttempt::Unsure(format!(
                        "timed out waiting for the primary of {shard} on this node"
                    ));
                }
            }
        } else {
            match self.ask_peer(table.owner, ask, body, until).await {
                Ok(answered) => answered,
                Err(why) => return WriteAttempt::Unsure(why),
            }
        };
        match answer {
            OwnerAnswer::Refused(OpRefusal::NotOwner) => WriteAttempt::Again(format!(
                "node {} is not currently serving {shard}",
                table.owner
            )),
            OwnerAnswer::Refused(OpRefusal::Unavailable(why)) if over => WriteAttempt::Over(why),
            OwnerAnswer::Refused(OpRefusal::Unavailable(why)) => WriteAttempt::Unsure(why),
            answer => WriteAttempt::Done(answer, bytes),
        }
    }

    async fn ask_peer(
        &self,
        owner: NodeId,
        ask: OwnerRequest,
        body: Bytes,
        until: Instant,
    ) -> Result<(OwnerAnswer, ReplyBody), String> {
        let request = NodeQuestion::Ask(ask);
        let reply = self.net.request_head(owner, ServiceId::State, &request, body, until).await;
        let reply = reply.map_err(|error| error.to_string())?;
        match wire::decode("state reply", &reply.head) {
            Ok(NodeAnswer::Answer(answer)) => Ok((answer, reply.body)),
            Ok(_) => Err(format!("node {owner} sent an unexpected reply")),
            Err(error) => Err(format!("node {owner}: {error}")),
        }
    }

    /// Assigns a number to a write. Waits for a live session, and for the oldest write in flight if
    /// the window is full.
    async fn number(
        &self,
        shard: ShardId,
        deadline: Instant,
    ) -> Result<WriteNumber<'_>, StateError> {
        loop {
            let session = self.consensus.own_session();
            let session = session.filter(|_| self.consensus.session_is_live());
            if let Some(number) = session.and_then(|session| self.numbers.next(shard, session)) {
                return Ok(number);
            }
            if let Some(why) = self.consensus.failure() {
                let why = format!("this node has failed and must be restarted: {why}");
                return Err(StateError::Unavailable(why));
            }
            let pause = Instant::now() + PAUSE;
            if pause >= deadline {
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
            sleep_until(pause.into()).await;
        }
    }
}

impl GlobalTier for StateClient {
    fn runtime(&self) -> Handle {
        self.net.runtime().clone()
    }

    fn read(
        &self,
        to: Destination,
        op: ValueOp,
    ) -> BoxFuture<'_, Result<(OwnerAnswer, Bytes), StateError>> {
        Box::pin(async move { self.ask(&to, op, Bytes::new()).await })
    }

    fn pull(
        &self,
        to: Destination,
        op: PullOp,
    ) -> BoxFuture<'_, Result<(OwnerAnswer, ReplyBody), StateError>> {
        Box::pin(async move { self.ask_for_head(&to, &ValueOp::Pull(op), &Bytes::new()).await })
    }

    fn stored_version(&self, key: &StateKey) -> Option<(ValueVersion, u64)> {
        self.owners.store()?.stored_version(key)
    }

    fn read_stored(
        &self,
        of: (&StateKey, ValueVersion),
        chunks: Range<u64>,
        into: &mut [u8],
    ) -> Option<Vec<u128>> {
        self.owners.store()?.read_stored(of, chunks, into)
    }

    fn write(
        &self,
        to: Destination,
        write: WriteOp,
        body: Bytes,
    ) -> BoxFuture<'_, Result<(u64, WriteOutcome), StateError>> {
        Box::pin(async move {
            let shard = to.key.shard();
            let full =
                || StateError::Unavailable(format!("too many writes to {shard} are in flight"));
            let room = timeout_at(to.deadline.into(), self.numbers.room(shard)).await;
            let _room = room.ok().flatten().ok_or_else(full)?;
            let number = self.number(shard, to.deadline).await?;
            let id = number.id();
            let _kept = self.owners.own_writes().keep(shard, id, &body);
            let write = match write {
                WriteOp::Stage { push: 0, extents } => WriteOp::Stage { push: id.number, extents },
                write => write,
            };
            match self.ask(&to, ValueOp::Write { id, write }, body).await? {
                (OwnerAnswer::Written(written), _) => Ok((id.number, written)),
                _ => Err(StateError::Unavailable("the primary sent an unexpected reply".into())),
            }
        })
    }
}
