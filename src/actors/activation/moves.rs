//! Moves an actor to another node. That is a hibernation whose header names the node, and so needs
//! no safety argument of its own.

use bytes::Bytes;
use faasm_types::id::NodeId;
use faasm_wire::actors::{ActorMessage, ActorMove};

use super::{Activation, Phase};
use crate::step::Step;

/// An actor without mail for this long is no load, and will hibernate by itself.
const RECENT_USE_MS: u64 = 30_000;
/// An actor stays on its node for this long, and longer if it was moved there.
const MIN_STAY_MS: u64 = 10_000;
const MIN_STAY_AFTER_MOVE_MS: u64 = 600_000;
/// A move that has not found a pause between two turns for this long is given up.
const MOVE_TIMEOUT_MS: u64 = 4_000;

#[derive(Default)]
pub(super) struct Mobility {
    was_moved_here: bool,
    movable_from_ms: u64,
    /// The destination, and the deadline for leaving.
    requested: Option<(NodeId, u64)>,
}

impl Mobility {
    pub fn on_claimed(&mut self, moved: Option<ActorMove>) {
        self.was_moved_here = moved.is_some();
    }

    pub fn on_started(&mut self, now_ms: u64) {
        let stay_ms = if self.was_moved_here { MIN_STAY_AFTER_MOVE_MS } else { MIN_STAY_MS };
        self.movable_from_ms = now_ms + stay_ms;
    }

    fn destination(&self, step: &Step) -> Option<NodeId> {
        self.requested.filter(|(_, deadline_ms)| step.now_ms < *deadline_ms).map(|(to, _)| to)
    }
}

impl Activation {
    /// Whether it counts towards the load of its node.
    pub fn is_in_use(&self, step: &Step) -> bool {
        let is_recent = self.turn.is_some() || step.now_ms < self.used_ms + RECENT_USE_MS;
        self.phase == Phase::Serving && !self.is_without_instance && is_recent
    }

    pub fn is_handling_mail(&self) -> bool {
        self.turn.is_some() || !self.mailbox.is_empty()
    }

    pub fn may_move(&self, step: &Step) -> bool {
        self.is_in_use(step)
            && self.mobility.movable_from_ms <= step.now_ms
            && self.mobility.destination(step).is_none()
    }

    pub fn request_move(&mut self, to: NodeId, step: &Step) {
        self.mobility.requested = Some((to, step.now_ms + MOVE_TIMEOUT_MS));
    }

    /// A volatile turn may last indefinitely, and is never ended for a move.
    pub(super) fn is_moving(&self, step: &Step) -> bool {
        self.mobility.destination(step).is_some()
            && (self.turn.is_none() || self.is_durable())
            && step.view.can_leave_early(self.id)
    }

    /// What the header of a hibernation says.
    pub(super) fn planned_move(&self, step: &Step) -> Option<ActorMove> {
        self.mobility.destination(step).map(|to| ActorMove { to, at_ms: step.view.wall_ms() })
    }

    /// Wakes the actor on its new node, whose load then includes it.
    pub(super) fn complete_move(&self, step: &mut Step) {
        if let Some(ActorMove { to, .. }) = self.header.extension.moved {
            // No route has a request with this number, so the response is ignored.
            let open = ActorMessage::Open { actor: (&self.actor).into(), request: 0, create: None };
            step.send(to, open, Bytes::new());
        }
    }
}
