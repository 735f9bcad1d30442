//! The simulated driver, which delivers events to a node's replicas and performs their effects.

use bytes::Bytes;
use faasm_harness::{Violation, violation};
use faasm_types::id::{Incarnation, NodeId};
use faasm_wire::state::shards::{ShardChange, ShardEntry, ShardId};
use rand::Rng;

use super::clients::SimReply;
use super::disk::{SimStore, op};
use super::table::TableEntry;
use super::world::{InjectedStateBug, SimProcess, StateSimEvent, StateSimWorld};
use crate::replica::{ProposalOutcome, ReplicaEffect, ReplicaEvent, ShardReplica, WriteResult};

impl StateSimWorld {
    pub fn process(&mut self, id: NodeId) -> Option<&mut SimProcess> {
        self.nodes.get_mut(&id)?.process.as_mut()
    }

    pub fn store(&mut self, id: NodeId, shard: ShardId) -> Option<&mut SimStore> {
        self.nodes.get_mut(&id)?.stores.get_mut(&shard)
    }

    pub fn shards_of(&self, id: NodeId) -> Vec<ShardId> {
        let process = self.nodes.get(&id).and_then(|node| node.process.as_ref());
        process.map_or_else(Vec::new, |process| process.replicas.keys().copied().collect())
    }

    /// Whether a node believes that its session is live.
    pub fn session_is_live(&self, id: NodeId) -> bool {
        let process = self.nodes.get(&id).and_then(|node| node.process.as_ref());
        let Some(process) = process else { return false };
        let Some(session) = process.session else { return false };
        let is_leased =
            process.lease.is_some_and(|(of, until)| of == session && self.micros(id) < until);
        is_leased || self.bug == Some(InjectedStateBug::NoLease)
    }

    /// Applies Raft's log on a node up to entry `to`, and completes the barriers that it reaches.
    pub fn apply_raft_log(&mut self, id: NodeId, to: usize) {
        self.apply_entries(id, to);
        let Some(process) = self.process(id) else { return };
        let applied = process.raft_applied;
        let reached = process.barriers.extract_if(.., |(index, ..)| *index <= applied);
        for (_, shard, revision) in reached.collect::<Vec<_>>() {
            let result = self.deliver(id, shard, ReplicaEvent::TableConfirmed { revision });
            self.checks.record(result);
        }
    }

    /// Applies the entries up to `to`. A new process starts from the latest state instead.
    fn apply_entries(&mut self, id: NodeId, to: usize) {
        let session = self.table.sessions.get(&id).copied();
        if let Some(process) = self.process(id).filter(|process| process.raft_applied == 0) {
            process.raft_applied = to;
            let own = session.filter(|session| session.incarnation == process.incarnation);
            process.session = own.map(|session| session.entry);
            let table = self.table.shards.clone();
            for (shard, table) in table {
                self.deliver_table(id, shard, table);
            }
            return;
        }
        loop {
            let Some(process) = self.process(id).filter(|p| p.raft_applied < to) else { return };
            let (at, incarnation) = (process.raft_applied, process.incarnation);
            process.raft_applied += 1;
            match self.table.log.get(at).cloned() {
                Some(TableEntry::Opened(node, of)) if node == id => {
                    if let Some(process) = self.process(id) {
                        process.session = (of == incarnation).then_some(at);
                    }
                }
                Some(TableEntry::Ended(node)) if node == id => {
                    if let Some(process) = self.process(id) {
                        process.session = None;
                    }
                }
                Some(TableEntry::Shard(shard, table)) => {
                    let mut later = self.table.log[at + 1..to].iter();
                    let is_skipped = self.batches_events
                        && later.any(|it| matches!(it, TableEntry::Shard(of, _) if *of == shard));
                    if !is_skipped {
                        self.deliver_table(id, shard, table);
                    }
                }
                _ => {}
            }
        }
    }

    /// Delivers a shard's table entry to a node.
    fn deliver_table(&mut self, id: NodeId, shard: ShardId, table: ShardEntry) {
        let is_assigned = table.in_sync.contains(&id) || table.targets.contains(&id);
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let Some(process) = &mut node.process else { return };
        // A store left by an earlier process also needs a replica, which discards it.
        if is_assigned || node.stores.contains_key(&shard) {
            let store = node.stores.entry(shard).or_default();
            let start = Incarnation(process.incarnation);
            let replica = || ShardReplica::new(id, start, shard, &store.opened());
            process.replicas.entry(shard).or_insert_with(replica);
        }
        let result = self.deliver(id, shard, ReplicaEvent::Table(Some(table)));
        self.checks.record(result);
    }

    /// Delivers an event to a replica, and performs its effects.
    pub fn deliver(
        &mut self,
        id: NodeId,
        shard: ShardId,
        event: ReplicaEvent,
    ) -> Result<(), Violation> {
        let now = self.clock(id);
        let Some(replica) = self.process(id).and_then(|p| p.replicas.get_mut(&shard)) else {
            return Ok(());
        };
        replica
            .handle(now, event)
            .map_err(|error| violation!("{id} rejected an event: {error}"))?;
        if self.batches_events && self.rng.random_bool(0.4) {
            return Ok(());
        }
        self.flush(id, shard)
    }

    /// Recovers a failed disk, with the data that it had synced.
    pub fn reopen(&mut self, id: NodeId, shard: ShardId) -> Result<(), Violation> {
        let replica = self.process(id).and_then(|process| process.replicas.get(&shard));
        if replica.is_none_or(|replica| replica.failure().is_none()) {
            return Ok(());
        }
        let Some(opened) = self.store(id, shard).map(|store| store.opened()) else { return Ok(()) };
        self.deliver(id, shard, ReplicaEvent::Reopened(opened))
    }

    /// Performs a replica's pending effects.
    pub fn flush(&mut self, id: NodeId, shard: ShardId) -> Result<(), Violation> {
        let now = self.clock(id);
        let Some(process) = self.process(id) else { return Ok(()) };
        let incarnation = process.incarnation;
        let Some(replica) = process.replicas.get_mut(&shard) else { return Ok(()) };
        let effects = replica.flush(now);
        if let Some(doubt) = replica.take_new_doubt()
            && let Some(store) = self.store(id, shard)
        {
            store.doubt = doubt;
        }
        let mut synced = None;
        for effect in effects {
            match effect {
                ReplicaEffect::Append { op, .. } | ReplicaEffect::Truncate { op, .. } => {
                    synced = Some(op)
                }
                _ => {}
            }
            self.perform_effect(id, incarnation, shard, effect)?;
        }
        if let Some(op) = synced {
            let max_delay = self.nodes[&id].disk_latency;
            self.schedule_soon(max_delay, StateSimEvent::Synced(id, incarnation, shard, op));
            if self.bug == Some(InjectedStateBug::AckBeforeSync) {
                self.schedule(
                    self.now,
                    StateSimEvent::Deliver(id, incarnation, shard, ReplicaEvent::Synced { op }),
                );
            }
        }
        Ok(())
    }

    fn perform_effect(
        &mut self,
        id: NodeId,
        incarnation: u64,
        shard: ShardId,
        effect: ReplicaEffect,
    ) -> Result<(), Violation> {
        let dedup = self.bug != Some(InjectedStateBug::NoDedup);
        let max_delay = self.nodes[&id].disk_latency;
        let replica_event = |event| StateSimEvent::Deliver(id, incarnation, shard, event);
        let Some(store) = self.store(id, shard) else { return Ok(()) };
        match effect {
            ReplicaEffect::Append { op, records } => store.append(op, records)?,
            ReplicaEffect::Truncate { op, after } => store.truncate(op, after),
            ReplicaEffect::Apply { through } => {
                let records =
                    store.apply(through, dedup).map_err(|reason| violation!("{id}: {reason}"))?;
                for record in records {
                    self.checks.check_applied(id, shard, &record)?;
                }
            }
            ReplicaEffect::Send { to, message, body } => {
                self.record((
                    id.0,
                    to.0,
                    format!("{} {} {:?}", message.shard.0, message.epoch.0 >> 24, message.kind),
                ));
                for at in self.network.arrivals(id, to, self.now, &mut self.rng) {
                    self.schedule(
                        at,
                        StateSimEvent::Message(id, to, message.clone(), body.clone()),
                    );
                }
            }
            ReplicaEffect::Read { to, round, from, bytes } => {
                let records = store.read(from, bytes.min(300));
                self.schedule_soon(
                    max_delay,
                    replica_event(ReplicaEvent::Read { to, round, from, records }),
                );
            }
            ReplicaEffect::CompleteWrite { ticket, outcome } => {
                self.complete_write(id, shard, ticket, outcome)?
            }
            ReplicaEffect::Propose(change) => {
                let reaches = self.reaches_raft(id);
                let lost = self.rng.random_range(0..1000) < self.raft_fails;
                if reaches && !(lost && self.rng.random_bool(0.5)) {
                    self.schedule_soon(
                        20_000,
                        StateSimEvent::Propose(id, incarnation, change.clone(), lost),
                    );
                }
                if lost || !reaches {
                    let event =
                        ReplicaEvent::Proposed { change, outcome: ProposalOutcome::Unknown };
                    self.schedule(self.now + 1_500_000, replica_event(event));
                }
            }
            ReplicaEffect::ConfirmTable { revision } => {
                let waits = self.bug != Some(InjectedStateBug::NoBarrier);
                let index = if waits { self.table.log.len() } else { 0 };
                if let Some(process) = self.process(id) {
                    process.barriers.push((index, shard, revision));
                }
            }
            ReplicaEffect::Discard if self.table.shards[&shard].in_sync.contains(&id) => {
                return Err(violation!("{id} discards {shard} while it is in the in-sync set"));
            }
            effect => self.perform_store_effect(id, incarnation, shard, effect),
        }
        Ok(())
    }

    /// Performs the effects for diffs, compaction and discarding.
    fn perform_store_effect(
        &mut self,
        id: NodeId,
        incarnation: u64,
        shard: ShardId,
        effect: ReplicaEffect,
    ) {
        let max_delay = self.nodes[&id].disk_latency;
        let replica_event = |event| StateSimEvent::Deliver(id, incarnation, shard, event);
        let Some(store) = self.store(id, shard) else { return };
        match effect {
            // The real store withholds data that is ahead of its checksums.
            ReplicaEffect::Export { lacks_quorum: false, .. } if store.awaits_replay() => {}
            ReplicaEffect::Export { to, round, number, request, .. } => {
                let part = store.export(&request);
                self.schedule_soon(
                    max_delay,
                    replica_event(ReplicaEvent::Exported { to, round, number, part }),
                );
            }
            ReplicaEffect::ImportBegin { round, base } => {
                let request = store.import_begin(round, base);
                self.schedule_soon(
                    max_delay,
                    replica_event(ReplicaEvent::ImportRequest { round, request }),
                );
            }
            ReplicaEffect::Import { round, part } if store.is_importing(round) => {
                let event = match store.import(round, &part) {
                    Some(request) => ReplicaEvent::ImportRequest { round, request },
                    None => ReplicaEvent::ImportDone { round },
                };
                self.schedule_soon(max_delay, replica_event(event));
            }
            ReplicaEffect::Compact { through } => {
                let through = store.compact(through);
                if let Some(r) = self.process(id).and_then(|p| p.replicas.get_mut(&shard)) {
                    r.on_compacted(through);
                }
            }
            ReplicaEffect::Discard => {
                if let Some(node) = self.nodes.get_mut(&id) {
                    node.stores.remove(&shard);
                    if let Some(process) = &mut node.process {
                        process.replicas.remove(&shard);
                    }
                }
            }
            _ => {}
        }
    }

    /// Handles a proposal that has reached Raft.
    pub fn propose(&mut self, id: NodeId, incarnation: u64, change: ShardChange, lost: bool) {
        let done = self.table.apply_change(&change, Some(id));
        self.record((id.0, format!("{change:?}"), done));
        let is_running = self.process(id).is_some_and(|process| process.incarnation == incarnation);
        if lost || !is_running {
            return;
        }
        if self.reaches_raft(id) {
            // The proposer applies the change before it learns the outcome.
            let newest = self.table.log.len();
            self.apply_raft_log(id, newest);
            let outcome = if done { ProposalOutcome::Done } else { ProposalOutcome::Rejected };
            let shard = change.shard;
            let event = ReplicaEvent::Proposed { change, outcome };
            self.schedule(self.now, StateSimEvent::Deliver(id, incarnation, shard, event));
        } else {
            let event = ReplicaEvent::Proposed {
                change: change.clone(),
                outcome: ProposalOutcome::Unknown,
            };
            self.schedule(
                self.now + 1_500_000,
                StateSimEvent::Deliver(id, incarnation, change.shard, event),
            );
        }
    }

    /// Responds to a write that has completed on the primary.
    fn complete_write(
        &mut self,
        id: NodeId,
        shard: ShardId,
        ticket: u64,
        outcome: WriteResult,
    ) -> Result<(), Violation> {
        let Some(request) = self.process(id).and_then(|p| p.tickets.remove(&ticket)) else {
            return Ok(());
        };
        let WriteResult::Committed { seq } = outcome else {
            self.send_reply(id, request.client, SimReply { request, answer: None });
            return Ok(());
        };
        self.checks.check_committed(&self.nodes, &self.table, id, shard, seq)?;
        let serving = self.process(id).and_then(|p| p.replicas.get(&shard)?.serving_epoch());
        // A primary that is handing over still responds to its last writes.
        let epoch = self.process(id).and_then(|p| Some(p.replicas.get(&shard)?.table()?.epoch));
        let Some(epoch) = serving.or(epoch).filter(|_| self.session_is_live(id)) else {
            self.send_reply(id, request.client, SimReply { request, answer: None });
            return Ok(());
        };
        let Some(list) = self.store(id, shard).map(|store| store.live.values.list()) else {
            return Ok(());
        };
        let position = list.iter().position(|op| *op == request.op());
        let Some(position) = position else {
            return Err(violation!("{shard} does not have {:?}, which is committed", request.op()));
        };
        self.checks.check_primary(shard, epoch, id)?;
        let list: Vec<_> = list.into_iter().take(position + 1).collect();
        self.send_reply(id, request.client, SimReply { request, answer: Some(list) });
        Ok(())
    }

    pub fn send_reply(&mut self, id: NodeId, client: usize, reply: SimReply) {
        let client_node = self.clients[client].node;
        for at in self.network.arrivals(id, client_node, self.now, &mut self.rng) {
            self.schedule(at, StateSimEvent::Reply(client, reply.clone()));
        }
    }

    /// Submits a client's write to a replica. Returns whether it was accepted.
    pub fn write(
        &mut self,
        id: NodeId,
        request: super::clients::SimRequest,
    ) -> Result<bool, Violation> {
        let shard = request.shard;
        self.tickets += 1;
        let ticket = self.tickets;
        let filler = self.rng.random_range(0..100);
        let Some(process) = self.process(id) else { return Ok(false) };
        let Some(replica) = process.replicas.get_mut(&shard) else { return Ok(false) };
        let body: Bytes = super::disk::body(request.op(), filler);
        debug_assert_eq!(op(&body), Some(request.op()));
        if replica.write(ticket, body).is_err() {
            return Ok(false);
        }
        process.tickets.insert(ticket, request);
        self.flush(id, shard)?;
        Ok(true)
    }
}
