//! The guarantees of actors. The checks see only guests, senders and the store, never the inside
//! of a state machine. A violation panics.

use faasm_types::errno::{CallError, Errno};
use faasm_types::id::CallId;
use faasm_wire::actors::{ActorId, ActorMode};

use super::clients::{Action, SimMessage, Source, actor, is_deletable, mode_of};
use super::guests::{FOLLOW_UP, PAYMENTS, decode_memory};
use super::store::StoredActor;
use super::world::World;
use crate::{ActorReply, MessageWaiter};

/// How long a healed cluster may take to answer everything and to hibernate all actors.
const SETTLE_SECONDS: u64 = 150;

impl World {
    /// Guest code runs only in the activation that the stored header names.
    pub fn check_single_activation(&self, id: CallId) {
        let shell = &self.shells[&id];
        let stored = self.store.get(&shell.actor).map(|it| (it.header.claim, it.header.owner));
        let own = shell.started.map(|header| (header.claim, shell.claimed_by));
        assert_eq!(stored, own, "two activations: {} runs without its claim", shell.actor);
        let running = self.shells.iter().filter(|(other, it)| {
            let has_lease = it.claimed_by.is_some_and(|session| self.has_lease(session));
            **other != id
                && it.actor == shell.actor
                && it.started.is_some()
                && it.is_in_turn
                && has_lease
        });
        assert_eq!(running.count(), 0, "two activations of {} are running", shell.actor);
    }

    /// A client's resent message runs again if somebody else has deleted its actor.
    pub fn check_once(&self, memory: &[u64], token: u64) {
        let may_repeat =
            self.workload.messages.get((token ^ FOLLOW_UP) as usize).is_some_and(|it| {
                it.actor == actor("dx")
                    && matches!((it.source, it.action), (Source::Client(_), Action::Post(_)))
            });
        assert!(may_repeat || !memory.contains(&token), "token {token:#x} is applied twice");
    }

    /// A guest is about to handle `token`.
    pub fn check_handling(&mut self, id: CallId, token: u64) {
        self.check_single_activation(id);
        let (shell, messages) = (&self.shells[&id], &self.workload.messages);
        self.check_once(&shell.memory, token);
        if token & PAYMENTS[1] != 0 {
            let first = token ^ PAYMENTS[1] ^ PAYMENTS[0];
            let was_handled =
                shell.memory.contains(&first) || self.workload.rejected_tokens.contains(&first);
            assert!(was_handled, "the calls of {token:#x} are out of order");
        }
        let message = messages.get(token as usize);
        if let Some(message) = message {
            assert_eq!(message.actor, shell.actor);
            let later = shell.memory.iter().filter(|it| **it > token);
            let mut later = later.filter_map(|it| messages.get(*it as usize));
            let is_overtaken = !message.is_orphaned
                && later
                    .any(|it| it.source == message.source && it.waiter != MessageWaiter::Client);
            assert!(!is_overtaken, "{message:?} is out of order");
        }
        if mode_of(&shell.actor) == ActorMode::Volatile {
            let header = shell.started.unwrap();
            let latest =
                self.volatile_memory.entry((header.creation, header.generation)).or_default();
            assert_eq!(*latest, shell.memory, "{} was rewound within a generation", shell.actor);
            latest.push(token);
            // Other senders can resend a message through a node that never saw the old generation.
            if message.is_some_and(|it| matches!(it.source, Source::Node(_))) {
                assert!(self.volatile_runs.insert(token), "{message:?} runs twice");
            }
        } else if self.nodes[&shell.node].machine.as_ref().unwrap().is_committed(id) {
            let stored = &self.store[&shell.actor].memory;
            assert_eq!(*stored, shell.memory, "a turn is visible before its commit");
        }
    }

    /// Every run of a turn gets the reply to its first call.
    pub fn check_payment(&self, token: u64, reply: &ActorReply) {
        if reply.result.is_ok() {
            let position = decode_memory(&reply.output)[0] as usize;
            let stored = self.store[&actor("d2")].memory.get(position);
            assert_eq!(stored, Some(&token), "a reply left before its commit");
        }
    }

    /// A durable actor's reply is committed, and every error has a cause.
    pub fn check_outcome(&self, token: usize, outcome: &Result<u64, CallError>) {
        let message = &self.workload.messages[token];
        let is_volatile = mode_of(&message.actor) == ActorMode::Volatile;
        let may_forget = is_volatile || is_deletable(&message.actor);
        let is_control =
            matches!(message.action, Action::Upgrade | Action::Wake(_) | Action::RetryFailed);
        let error = match outcome {
            Ok(_) if may_forget || is_control => return,
            Ok(position) => {
                let stored = self.store[&message.actor].memory.get(*position as usize);
                return assert_eq!(stored, Some(&(token as u64)), "a reply left before its commit");
            }
            Err(error) => error,
        };
        let has_cause = match error.code {
            Errno::Failed => {
                is_volatile || matches!(message.action, Action::Trap | Action::Upgrade)
            }
            Errno::HostLost => is_volatile,
            Errno::NoEnt => is_deletable(&message.actor) || is_control,
            Errno::Cancelled => message.is_cancelled,
            Errno::Quota => {
                self.workload.quota_exhausted_until > 0 || self.workload.oversized.is_some()
            }
            Errno::Io => self.workload.is_disk_full,
            Errno::DeadLk => matches!(message.action, Action::Ask(_)),
            // A durable actor can answer every call that a client resends.
            Errno::Stale => {
                matches!(message.action, Action::AddToExisting(Some(_)))
                    || (message.has_lost_outcome && (may_forget || is_control))
            }
            _ => false,
        };
        assert!(has_cause, "{message:?} failed without a cause: {error}");
    }

    /// Runs until every message has its outcome and the nodes hold nothing, and checks the store.
    pub fn settle(&mut self) {
        // Only the wake-ups that remove deletion markers are later.
        let end_ms = self.now + SETTLE_SECONDS * 1_000;
        let is_open = |it: &SimMessage| {
            it.outcome.is_none() && !matches!(it.action, Action::Wake(at_ms) if at_ms > end_ms)
        };
        for _ in 0..SETTLE_SECONDS {
            self.run_for(1_000);
            if !self.workload.messages.iter().any(is_open)
                && self.nodes.values().all(|it| it.machine.as_ref().unwrap().is_empty())
            {
                assert!(self.shells.is_empty() && self.workload.calls.is_empty());
                let actors = self.store.keys().filter(|it| !is_deletable(it));
                return actors.for_each(|actor| self.check_stored(actor));
            }
        }
        let open = self.workload.messages.iter().find(|it| is_open(it));
        let active: Vec<_> = self.shells.values().map(|it| it.actor.key.as_str()).collect();
        panic!("the cluster does not settle: {open:?} is unanswered, and {active:?} are active");
    }

    fn check_stored(&self, id: &ActorId) {
        let (stored, messages) = (&self.store[id], &self.workload.messages);
        let action = |token: u64| messages.get(token as usize).map(|it| it.action);
        let is_durable = mode_of(id) == ActorMode::Durable;
        let alarm = self.last_alarm(&stored.memory);
        if let Some(token) = alarm.filter(|_| is_durable || stored.header.owner.is_none()) {
            let has_fired =
                stored.memory.contains(&token) || stored.dead_letters().contains(&token);
            assert!(has_fired, "the alarm of {id} never fired");
        }
        if !is_durable {
            return;
        }
        for (token, message) in (0..).zip(messages).filter(|(_, it)| it.actor == *id) {
            match (message.action, message.outcome) {
                (Action::Trap | Action::Upgrade | Action::Wake(_) | Action::RetryFailed, _) => {
                    assert!(!stored.memory.contains(&token), "{message:?} has changed memory");
                }
                (_, Some(Ok(at))) => {
                    assert_eq!(stored.memory.get(at as usize), Some(&token), "{message:?} is lost");
                }
                _ => {}
            }
        }
        for to in ["d1", "d2"] {
            let is_post = |token: &u64| {
                action(*token) == Some(Action::Post(to)) && messages[*token as usize].actor == *id
            };
            let recipient = self.store.get(&actor(to));
            let causes =
                |tokens: Vec<u64>| tokens.into_iter().map(|it| it ^ FOLLOW_UP).filter(is_post);
            let mut sent: Vec<_> = stored.memory.iter().copied().filter(is_post).collect();
            let applied = recipient.map(|it| it.memory.clone()).unwrap_or_default();
            let mut applied: Vec<_> = causes(applied).collect();
            let dead = recipient.map(StoredActor::dead_letters).unwrap_or_default();
            let mut accounted: Vec<_> = causes(dead).chain(applied.clone()).collect();
            let mut expected = sent.clone();
            accounted.sort_unstable();
            expected.sort_unstable();
            assert_eq!(expected, accounted, "the one-way messages from {id} to {to} differ");
            let has_order =
                |token: &u64| !self.workload.dead_letters.contains(&(token | FOLLOW_UP));
            sent.retain(has_order);
            applied.retain(has_order);
            assert_eq!(sent, applied, "the one-way messages from {id} to {to} are out of order");
        }
    }
}
