//! The repair actor, which feeds events to [`RepairPlan`] and performs its effects.
//!
//! [`crate::actor::keep`] restarts the actor when it fails. No state needs to survive a restart:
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

use parking_lot::Mutex;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::watch;
use tokio::task::AbortHandle;

use super::BlobError;
use super::rendezvous;
use super::repair::{PERIOD, RepairEffect, RepairEvent, RepairJob, RepairPlan};
use super::round::RepairRounds;
use crate::actor::Supervised;
use crate::id::NodeId;
use crate::net::PeerTable;

/// How often the actor polls the membership, for which there are no change notifications.
const LOOK: Duration = Duration::from_millis(250);

pub enum RepairMessage {
    Event(RepairEvent),
    /// Check the membership and the surplus blobs now.
    Look,
    /// Simulates a bug.
    #[cfg(test)]
    Fail,
}

/// The handle of the repair actor. Cheap to clone.
#[derive(Clone)]
pub struct RepairHandle {
    kept: Supervised,
    current: CurrentRepairActor,
}

/// The running actor, which is replaced at every restart.
type CurrentRepairActor = Arc<Mutex<Option<ActorRef<RepairMessage>>>>;

impl RepairHandle {
    pub async fn start(rounds: RepairRounds) -> Result<Self, BlobError> {
        let current = CurrentRepairActor::default();
        let of_actor = current.clone();
        let make = move || RepairActor { rounds: rounds.clone(), current: of_actor.clone() };
        match crate::actor::keep(make).await {
            Ok(kept) => Ok(Self { kept, current }),
            Err(e) => Err(BlobError::Io(format!("failed to start the repair actor: {e}"))),
        }
    }

    /// Reports that a put failed to store a replica on this peer.
    pub fn missed(&self, peer: NodeId) {
        self.tell(RepairMessage::Event(RepairEvent::Missed(peer)));
    }

    /// Checks the membership without waiting for the next poll.
    pub fn look(&self) {
        self.tell(RepairMessage::Look);
    }

    fn tell(&self, message: RepairMessage) {
        if let Some(actor) = &*self.current.lock() {
            // This fails only if the actor has failed or the node is stopping. A restarted actor
            // checks everything anyway.
            let _ = actor.send_message(message);
        }
    }

    /// Stops the actor and aborts its task, waiting at most `grace`.
    pub async fn stop(&self, grace: Duration) {
        self.kept.stop();
        let actor = self.current.lock().take();
        if let Some(actor) = actor
            && actor.stop_and_wait(None, Some(grace)).await.is_err()
        {
            actor.kill();
        }
    }

    /// Makes the actor fail, to simulate a bug.
    #[cfg(test)]
    pub fn fail(&self) {
        self.tell(RepairMessage::Fail);
    }
}

struct RepairActor {
    rounds: RepairRounds,
    current: CurrentRepairActor,
}

struct RepairState {
    core: RepairPlan,
    rounds: RepairRounds,
    /// `None` until the first poll, which therefore reports a change.
    members: Option<Vec<NodeId>>,
    /// When the blobs were last reclassified.
    sorted: Instant,
    watch: AbortHandle,
    job: Option<AbortHandle>,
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
        let watch = forward(rounds.remote.peers(), myself.clone());
        let watch = rounds.local.runtime().spawn(watch).abort_handle();
        myself.send_message(RepairMessage::Look)?;
        myself.send_interval(LOOK, || RepairMessage::Look);
        *self.current.lock() = Some(myself);
        let core = RepairPlan::default();
        let sorted = Instant::now();
        Ok(RepairState { core, rounds, members: None, sorted, watch, job: None, timer: None })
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
            RepairMessage::Look => {
                let changed = state.look_at_members().await;
                RepairEvent::Looked { changed, surplus: state.rounds.local.surplus() > 0 }
            }
        };
        for effect in state.core.on(Instant::now(), event) {
            match effect {
                RepairEffect::Begin(job) => state.begin(job, myself.clone()),
                RepairEffect::Wake(at) => state.wake_at(at, myself.clone()),
            }
        }
        Ok(())
    }
}

impl Drop for RepairState {
    fn drop(&mut self) {
        self.watch.abort();
        for child in self.job.iter().chain(&self.timer) {
            child.abort();
        }
    }
}

impl RepairState {
    fn begin(&mut self, task: RepairJob, myself: ActorRef<RepairMessage>) {
        let rounds = self.rounds.clone();
        let work = self.rounds.local.runtime().spawn(async move {
            match task {
                RepairJob::Round(peer) => rounds.round(peer).await,
                RepairJob::Settle => rounds.settle().await,
            }
        });
        self.job = Some(work.abort_handle());
        self.rounds.local.runtime().spawn(async move {
            let complete = match work.await {
                Ok(Ok(())) => true,
                Ok(Err(why)) => {
                    tracing::info!(job = ?task, why = why.join("; "), "blob repair is incomplete");
                    false
                }
                Err(error) => {
                    tracing::error!(job = ?task, %error, "the blob repair task failed");
                    false
                }
            };
            let event = RepairEvent::Ended { job: task, complete };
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

    /// Returns whether the membership changed, and reclassifies the local blobs if so. They are
    /// also reclassified every minute, because a change that is reverted between two polls goes
    /// unnoticed.
    async fn look_at_members(&mut self) -> bool {
        let nodes = self.rounds.members.all();
        let changed = self.members.as_ref() != Some(&nodes);
        if !changed && self.sorted.elapsed() < PERIOD {
            return false;
        }
        self.sorted = Instant::now();
        let RepairRounds { members, local, .. } = &self.rounds;
        if changed {
            tracing::info!(members = ?nodes, "the set of nodes that store blobs changed");
        }
        let is_target =
            |hash: &_| rendezvous::targets(hash, &nodes, members.copies).contains(&members.me);
        local.members_changed(is_target).await;
        self.members = Some(nodes);
        changed
    }
}

async fn forward(mut peers: watch::Receiver<Arc<PeerTable>>, to: ActorRef<RepairMessage>) {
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
