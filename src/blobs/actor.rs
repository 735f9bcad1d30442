//! The repair actor, which feeds events to [`RepairPlan`] and performs its effects.
//!
//! The supervisor restarts the actor when it fails. No state needs to survive a restart:
//! every connected peer is new to the new actor, and therefore gets a repair round.
//!
//! | Child | On failure | On shutdown |
//! |---|---|---|
//! | Repair task | Treated as incomplete and retried | Aborted |
//! | Peer watcher | Ends when the network stops | Aborted |
//! | Timer | | Aborted |

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_net::PeerTable;
use faasm_types::id::NodeId;
use faasm_util::actor::Supervised;
use parking_lot::Mutex;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::watch;
use tokio::task::AbortHandle;

use super::BlobError;
use super::members::BlobPlacement;
use super::repair::{ROUND_INTERVAL, RepairEffect, RepairEvent, RepairPlan, RepairTask};
use super::round::RepairRounds;

/// How often the actor polls the membership, for which there are no change notifications.
const MEMBERSHIP_POLL_INTERVAL: Duration = Duration::from_millis(250);

pub enum RepairMessage {
    Event(RepairEvent),
    /// Check the membership and the surplus blobs now.
    Poll,
    /// Simulates a bug.
    #[cfg(test)]
    Fail,
}

/// The handle of the repair actor. Cheap to clone.
#[derive(Clone)]
pub struct RepairHandle {
    supervisor: Supervised,
    current: CurrentRepairActor,
}

/// The running actor, which is replaced at every restart.
type CurrentRepairActor = Arc<Mutex<Option<ActorRef<RepairMessage>>>>;

impl RepairHandle {
    pub async fn start(rounds: RepairRounds) -> Result<Self, BlobError> {
        let current = CurrentRepairActor::default();
        let slot = current.clone();
        let factory = move || RepairActor { rounds: rounds.clone(), current: slot.clone() };
        match faasm_util::actor::spawn_supervised(factory).await {
            Ok(supervisor) => Ok(Self { supervisor, current }),
            Err(e) => Err(BlobError::Io(format!("failed to start the repair actor: {e}"))),
        }
    }

    /// Reports that a put failed to store a replica on this peer.
    pub fn report_missed_replica(&self, peer: NodeId) {
        self.send(RepairMessage::Event(RepairEvent::Missed(peer)));
    }

    /// Checks the membership without waiting for the next poll.
    pub fn poll_now(&self) {
        self.send(RepairMessage::Poll);
    }

    fn send(&self, message: RepairMessage) {
        if let Some(actor) = &*self.current.lock() {
            // Fails only at shutdown, or before a restart, after which all peers are checked.
            let _ = actor.send_message(message);
        }
    }

    /// Stops the actor and aborts its task, waiting at most `grace`.
    pub async fn stop(&self, grace: Duration) {
        self.supervisor.stop();
        let actor = self.current.lock().take();
        if let Some(actor) = actor
            && actor.stop_and_wait(None, Some(grace)).await.is_err()
        {
            actor.kill();
        }
    }

    #[cfg(test)]
    pub fn fail(&self) {
        self.send(RepairMessage::Fail);
    }
}

struct RepairActor {
    rounds: RepairRounds,
    current: CurrentRepairActor,
}

struct RepairState {
    plan: RepairPlan,
    rounds: RepairRounds,
    /// `None` until the first poll, which therefore reports a change.
    members: Option<BlobPlacement>,
    reclassified_at: Instant,
    watch: AbortHandle,
    task: Option<AbortHandle>,
    timer: Option<AbortHandle>,
}

impl Actor for RepairActor {
    type Msg = RepairMessage;
    type State = RepairState;
    type Arguments = ();

    async fn pre_start(
        &self,
        myself: ActorRef<RepairMessage>,
        (): (),
    ) -> Result<RepairState, ActorProcessingErr> {
        let rounds = self.rounds.clone();
        let watch = forward_peer_changes(rounds.remote.peers(), myself.clone());
        let watch = rounds.local.runtime().spawn(watch).abort_handle();
        myself.send_message(RepairMessage::Poll)?;
        myself.send_interval(MEMBERSHIP_POLL_INTERVAL, || RepairMessage::Poll);
        *self.current.lock() = Some(myself);
        let (plan, reclassified_at) = (RepairPlan::default(), Instant::now());
        let (members, task, timer) = (None, None, None);
        Ok(RepairState { plan, rounds, members, reclassified_at, watch, task, timer })
    }

    async fn handle(
        &self,
        myself: ActorRef<RepairMessage>,
        message: RepairMessage,
        state: &mut RepairState,
    ) -> Result<(), ActorProcessingErr> {
        let event = match message {
            RepairMessage::Event(event) => event,
            #[cfg(test)]
            RepairMessage::Fail => return Err("failure injected by a test".into()),
            RepairMessage::Poll => RepairEvent::Polled {
                membership_changed: state.poll_membership().await,
                has_surplus: state.rounds.local.surplus_count() > 0,
            },
        };
        for effect in state.plan.handle(Instant::now(), event) {
            match effect {
                RepairEffect::Start(task) => state.start_task(task, myself.clone()),
                RepairEffect::Wake(at) => state.wake_at(at, myself.clone()),
            }
        }
        Ok(())
    }
}

impl Drop for RepairState {
    fn drop(&mut self) {
        self.watch.abort();
        for child in self.task.iter().chain(&self.timer) {
            child.abort();
        }
    }
}

impl RepairState {
    fn start_task(&mut self, task: RepairTask, myself: ActorRef<RepairMessage>) {
        let rounds = self.rounds.clone();
        let work = self.rounds.local.runtime().spawn(async move {
            match task {
                RepairTask::Round(peer) => rounds.repair_peer(peer).await,
                RepairTask::Settle => rounds.settle().await,
            }
        });
        self.task = Some(work.abort_handle());
        self.rounds.local.runtime().spawn(async move {
            let complete = match work.await {
                Ok(Ok(())) => true,
                Ok(Err(reason)) => {
                    tracing::info!(job = ?task, reason = reason.join("; "), "blob repair is incomplete");
                    false
                }
                Err(error) => {
                    tracing::error!(job = ?task, %error, "the blob repair task failed");
                    false
                }
            };
            let event = RepairEvent::Finished { task, complete };
            let _ = myself.send_message(RepairMessage::Event(event));
        });
    }

    fn wake_at(&mut self, at: Instant, myself: ActorRef<RepairMessage>) {
        if let Some(timer) = self.timer.take() {
            timer.abort();
        }
        let timer = self.rounds.local.runtime().spawn(async move {
            tokio::time::sleep_until(at.into()).await;
            let _ = myself.send_message(RepairMessage::Event(RepairEvent::Woken));
        });
        self.timer = Some(timer.abort_handle());
    }

    /// Returns whether the membership changed. Reclassifies the local blobs if so, and also every
    /// minute, because a change that is reverted between two polls goes unnoticed.
    async fn poll_membership(&mut self) -> bool {
        let placement = self.rounds.members.placement();
        let changed = self.members.as_ref() != Some(&placement);
        if !changed && self.reclassified_at.elapsed() < ROUND_INTERVAL {
            return false;
        }
        self.reclassified_at = Instant::now();
        let RepairRounds { members, local, .. } = &self.rounds;
        if changed {
            let BlobPlacement { nodes, copies, .. } = &placement;
            tracing::info!(members = ?nodes, copies, "the placement of blobs changed");
        }
        local.reclassify(|hash: &_| placement.targets(hash).contains(&members.me)).await;
        self.members = Some(placement);
        changed
    }
}

async fn forward_peer_changes(
    mut peers: watch::Receiver<Arc<PeerTable>>,
    to: ActorRef<RepairMessage>,
) {
    loop {
        let links: BTreeMap<NodeId, u64> = {
            let table = peers.borrow_and_update();
            table.iter().filter_map(|(node, s)| Some((*node, s.up?.link))).collect()
        };
        let event = RepairMessage::Event(RepairEvent::Connected(links));
        if to.send_message(event).is_err() || peers.changed().await.is_err() {
            return;
        }
    }
}
