//! Finds cycles of waiting calls by edge chasing, in the OR model of Chandy, Misra and Haas: a call
//! is deadlocked if everything that it transitively waits for is blocked. One probe searches the
//! graph depth first, so nodes keep no state for it, and it is dropped at any vertex that can run.
//!
//! A wait counts only once it has lasted for [`PROBE_DELAY`], and a probe is valid for as long.
//! All the waits that it has seen thus existed together when it started, which rules out phantom
//! deadlocks.

use std::collections::BTreeMap;

use bytes::Bytes;
use faasm_types::errno::Errno;
use faasm_types::id::{CallId, NodeId};
use faasm_wire::actors::{ActorMessage, DeadlockProbe, WaitVertex};

use crate::activation::{Activation, MailProgress};
use crate::event::ActorEffect;
use crate::message::ActorReply;
use crate::routing::{Abandonment, Router};
use crate::step::Step;
use crate::view::PROBE_DELAY;

/// Bounds the size of a probe. A larger deadlock ends at the deadlines of its calls.
const MAX_VERTICES: usize = 1024;

pub(crate) fn start(victim: CallId, step: &mut Step) {
    let probe = DeadlockProbe {
        origin: step.me,
        victim,
        started_ms: step.now_ms,
        unvisited: vec![(step.me, WaitVertex::Call(victim))],
        visited: Vec::new(),
        has_cycle: false,
    };
    step.send(step.me, ActorMessage::Probe(Box::new(probe)), Bytes::new());
}

/// Visits this node's vertices, and passes the probe on.
pub(crate) fn search(
    mut probe: Box<DeadlockProbe>,
    router: &mut Router,
    activations: &BTreeMap<CallId, Box<Activation>>,
    step: &mut Step,
) {
    let victim = probe.victim;
    while let Some((_, vertex)) = probe.unvisited.pop_if(|(node, _)| *node == step.me) {
        if probe.visited.contains(&vertex) {
            probe.has_cycle |= vertex == WaitVertex::Call(victim);
            continue;
        }
        let awaited = match vertex {
            WaitVertex::Call(call) => awaited_by_call(call, router, step),
            WaitVertex::Mail(activation, id) => {
                // A message is visited right after the call that it is on its sender's node.
                let Some(&WaitVertex::Call(call)) = probe.visited.last() else { return };
                // Only one probe of a cycle survives: that of its greatest queued message.
                match activations.get(&activation).map(|it| it.progress(id)) {
                    Some(MailProgress::Queued) if call <= victim => {}
                    Some(MailProgress::Running) if call != victim => {}
                    _ => return,
                }
                vec![(step.me, WaitVertex::Call(activation))]
            }
        };
        let vertices = probe.visited.len() + probe.unvisited.len() + awaited.len();
        if awaited.is_empty() || vertices > MAX_VERTICES {
            return;
        }
        probe.visited.push(vertex);
        probe.unvisited.extend(awaited);
    }
    let next = probe.unvisited.last().map_or(probe.origin, |(node, _)| *node);
    if next != step.me {
        return step.send(next, ActorMessage::Probe(probe), Bytes::new());
    }
    let is_fresh = step.now_ms.abs_diff(probe.started_ms) < PROBE_DELAY.as_millis() as u64;
    if let Some(actor) = router.recipient(victim).filter(|_| probe.has_cycle && is_fresh) {
        let detail = format!(
            "deadlock: the actor {actor} cannot handle this message, because it is waiting for \
             the sender; send a one-way message, or do not wait for the reply"
        );
        let reply = ActorReply::error(Errno::DeadLk, detail);
        router.abandon(victim, Abandonment::Cancel, step);
        step.effects.push(ActorEffect::Complete { call: victim, reply, served_by: None });
    }
}

fn awaited_by_call(call: CallId, router: &Router, step: &Step) -> Vec<(NodeId, WaitVertex)> {
    if let Some((location, id)) = router.destination(call) {
        return vec![(location.owner.node, WaitVertex::Mail(location.activation, id))];
    }
    let children = step.view.awaited(call).into_iter();
    children.map(|(node, child)| (node, WaitVertex::Call(child))).collect()
}
