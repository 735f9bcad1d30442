//! One member of the Raft group: raft-rs, its log and the state machine. It uses no clock, threads
//! or connections, so the simulation can drive it exactly as the driver does.

use std::collections::BTreeMap;

use faasm_types::id::NodeId;
use faasm_wire::MalformedMessage;
use faasm_wire::consensus::LogProposal;
use protobuf::Message as _;
use raft::eraftpb::{
    ConfChangeV2, ConfState, Entry, EntryType, HardState, Message as RaftMessage, MessageType,
    Snapshot,
};
use raft::{Config, RawNode, ReadState, SnapshotStatus, StateRole};

use super::bootstrap::initial_log;
use super::fatal_error::FatalError;
use super::group_config::GroupConfig;
use super::log::{DiskWrite, LoadedLog, LogPosition, MemLog, RaftDisk};
use super::message_checks::{self, RaftMessageRejection};
use super::slog_bridge;
use super::term_checks::TermClaims;
use super::timeouts::{MAX_BACKOFF_FACTOR, RaftTimeouts};
use super::writer::RaftLogWriter;
use crate::entry;
use crate::machine::{AppliedEntry, StateMachine};

/// Ticks between a leader's heartbeats.
const HEARTBEAT_TICKS: usize = 2;
/// The minimum election timeout. The randomized timeout of a follower is up to twice as long.
const ELECTION_TICKS: usize = 10;
/// The number of ticks without contact after which the leader is presumed dead.
const LEADER_SILENCE_TICKS: usize = 2 * ELECTION_TICKS;
/// The entry bytes per append message, chosen so that several fit into one network message.
const MAX_APPEND_BYTES: u64 = 256 << 10;
/// The limit on in-flight append messages per follower.
const MAX_INFLIGHT_APPENDS: usize = 64;
/// Beyond this limit, proposals are dropped and resent later.
const MAX_UNCOMMITTED_BYTES: u64 = 64 << 20;
/// The entry bytes applied per step, so that messages are not starved.
const MAX_APPLY_BYTES: u64 = 4 << 20;
/// The log size that triggers a snapshot regardless of the number of entries.
const MAX_LOG_BYTES: usize = 16 << 20;

#[derive(Debug, Clone)]
pub struct RaftSettings {
    pub me: NodeId,
    /// The configuration with which this member bootstraps an empty log. If `None`, it waits to be
    /// added to an existing group.
    pub initial_config: Option<GroupConfig>,
    /// The number of applied entries between snapshots.
    pub snapshot_after: u64,
    /// Seeds the randomized election timeouts.
    pub seed: u64,
}

/// The output of one Raft step.
#[derive(Debug, Default)]
pub struct RaftStepOutput {
    /// The applied entries, in log order.
    pub applied: Vec<AppliedEntry>,
    /// Reads that may proceed once their index is applied.
    pub reads: Vec<ReadState>,
    /// The applied configuration changes, with their log indexes.
    pub config_changes: Vec<(u64, GroupConfig)>,
    /// Whether a snapshot replaced the entire state.
    pub restored: bool,
}

pub struct RaftNode<D: RaftDisk> {
    pub(crate) raw: RawNode<MemLog>,
    pub(crate) writer: RaftLogWriter<D>,
    machine: StateMachine,
    snapshot_index: u64,
    snapshot_count: u64,
    /// The index of the last [`DiskWrite::Erase`] since startup.
    erased_through: u64,
    timeouts: RaftTimeouts,
    pub(crate) term_claims: TermClaims,
    /// Outgoing leadership transfer notices, which are sent in addition to the messages of raft-rs.
    pub(crate) transfer_notices: Vec<RaftMessage>,
    settings: RaftSettings,
}

impl<D: RaftDisk> RaftNode<D> {
    /// Recovers from the log that was loaded from `disk`.
    pub fn open(settings: &RaftSettings, disk: D, loaded: LoadedLog) -> Result<Self, FatalError> {
        loaded.validate()?;
        let machine = match &loaded.snapshot {
            Some((_, data)) => StateMachine::restore(data)?,
            None => StateMachine::default(),
        };
        machine.check_version()?;
        let raw = raw_node(settings, &loaded, &machine)?;
        let range = ELECTION_TICKS..=2 * ELECTION_TICKS;
        let mut node = Self {
            raw,
            writer: RaftLogWriter::new(disk),
            snapshot_index: machine.applied(),
            machine,
            snapshot_count: 0,
            erased_through: 0,
            timeouts: RaftTimeouts::new(settings.seed ^ settings.me.0, range),
            term_claims: TermClaims::default(),
            transfer_notices: Vec::new(),
            settings: settings.clone(),
        };
        node.start_election_timer()?;
        Ok(node)
    }

    /// Initializes an empty log with the group's first configuration.
    pub fn bootstrap(&mut self, conf: GroupConfig) -> Result<(), FatalError> {
        debug_assert_eq!(self.log().last(), 0, "only an empty log can be bootstrapped");
        let (loaded, write) = initial_log(conf);
        self.writer.write_through(write)?;
        self.poll_disk(&mut |_| ())?;
        if let Some((position, data)) = &loaded.snapshot {
            self.machine = StateMachine::restore(data)?;
            self.snapshot_index = position.index;
        }
        self.raw = raw_node(&self.settings, &loaded, &self.machine)?;
        self.start_election_timer()
    }

    fn start_election_timer(&mut self) -> Result<(), FatalError> {
        self.enforce_timeout();
        let conf = self.machine.conf();
        if conf.voters() == [self.settings.me] && !conf.is_joint() {
            // A sole voter does not need to wait for an election timeout.
            self.raw.campaign().map_err(|error| FatalError::Raft(error.to_string()))?;
        }
        Ok(())
    }

    /// Persists the log ids of other nodes. They are durable on return.
    pub fn witness(&mut self, log_ids: &BTreeMap<NodeId, u64>) -> Result<(), FatalError> {
        Ok(self.writer.write_through(DiskWrite::Witness(log_ids.clone()))?)
    }

    pub fn machine(&self) -> &StateMachine {
        &self.machine
    }

    pub fn log(&self) -> &MemLog {
        self.raw.store()
    }

    /// The number of snapshots written since startup, including received ones.
    pub fn snapshot_count(&self) -> u64 {
        self.snapshot_count
    }

    pub fn term(&self) -> u64 {
        self.raw.raft.term
    }

    pub fn commit(&self) -> u64 {
        self.raw.raft.raft_log.committed
    }

    pub fn is_leader(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    /// Whether this member is the leader and has applied an entry of its own term.
    pub fn is_established_leader(&self) -> bool {
        self.is_leader() && self.raw.raft.apply_to_current_term()
    }

    /// The leader, as far as this member knows.
    pub fn leader(&self) -> Option<NodeId> {
        let id = self.raw.raft.leader_id;
        (id != raft::INVALID_ID).then_some(NodeId(id))
    }

    /// Whether this member is the leader or has had recent contact with it. The leader id alone is
    /// not enough, because a learner never clears it.
    pub fn has_leader_contact(&self) -> bool {
        self.is_leader()
            || self.leader().is_some() && self.raw.raft.election_elapsed < LEADER_SILENCE_TICKS
    }

    /// Whether the member has stopped participating because its disk is making no progress.
    pub fn is_stalled(&self) -> bool {
        self.writer.is_stalled()
    }

    /// Advances the logical clock. Ticks do not count towards the election timeout while writes are
    /// pending, because a candidate's messages would have to wait for those writes.
    pub fn tick(&mut self) {
        self.writer.tick();
        self.term_claims.tick();
        if self.writer.is_stalled() || !(self.is_leader() || self.writer.is_idle()) {
            return;
        }
        self.raw.tick();
        self.enforce_timeout();
    }

    /// Handles a message. An invalid message is dropped; an error is fatal.
    pub fn step(&mut self, message: RaftMessage) -> Result<(), FatalError> {
        if self.writer.is_stalled() || self.writer.is_full() && has_payload(&message) {
            // Backpressure: treat the message as lost.
            return Ok(());
        }
        match message_checks::admit(&self.raw.raft, &message) {
            Ok(()) => {}
            Err(RaftMessageRejection::Fatal(fatal)) => return Err(fatal),
            Err(RaftMessageRejection::Drop(reason)) => {
                tracing::warn!(from = message.from, %reason, "dropped an invalid Raft message");
                return Ok(());
            }
        }
        if !self.term_claims.admit(&self.raw.raft, &message)
            || self.consume_transfer_notice(&message)
        {
            return Ok(());
        }
        if let Err(error) = self.raw.step(message) {
            tracing::debug!(%error, "raft-rs rejected a message");
        }
        self.enforce_timeout();
        Ok(())
    }

    /// Appends a proposal if this member is the leader and the disk has capacity. An appended
    /// proposal may still fail to commit.
    pub fn propose(&mut self, proposal: &LogProposal) -> bool {
        let has_capacity = !self.writer.is_stalled() && !self.writer.is_full();
        has_capacity && self.raw.propose(Vec::new(), entry::encode_entry(proposal)).is_ok()
    }

    /// Requests a read index. The result appears in [`RaftStepOutput::reads`] unless the request is
    /// lost.
    pub fn read_index(&mut self, context: Vec<u8>) {
        self.raw.read_index(context);
    }

    /// Reports that a message could not be sent to `node`.
    pub fn report_unreachable(&mut self, node: NodeId) {
        self.raw.report_unreachable(node.0);
    }

    /// Reports the outcome of a snapshot transfer. Until then, raft-rs sends `node` no entries.
    pub fn report_snapshot(&mut self, node: NodeId, arrived: bool) {
        let status = if arrived { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        self.raw.report_snapshot(node.0, status);
    }

    pub fn has_ready(&self) -> bool {
        self.raw.has_ready()
    }

    /// Processes one `Ready` and submits its writes to the disk. Votes and acknowledgements must
    /// survive a crash, so they are held until the writes are durable. Other messages are sent
    /// immediately.
    pub fn process_ready(
        &mut self,
        send: &mut dyn FnMut(RaftMessage),
    ) -> Result<RaftStepOutput, FatalError> {
        let mut step = RaftStepOutput::default();
        let mut ready = self.raw.ready();
        ready.take_messages().into_iter().for_each(&mut *send);
        if !ready.snapshot().is_empty() {
            let hard_state = ready.hs().cloned();
            self.install_snapshot(ready.snapshot(), hard_state)?;
            step.restored = true;
        }
        self.persist(ready.hs(), ready.entries(), ready.must_sync())?;
        for message in ready.take_persisted_messages() {
            self.writer.send(message, send);
        }
        step.reads = ready.take_read_states();
        let committed = ready.take_committed_entries();
        self.apply(&committed, &mut step)?;
        self.writer.record_ready(ready.number(), step.restored);
        self.raw.advance_append_async(ready);
        self.poll_disk(send)?;
        self.offer_snapshot();
        Ok(step)
    }

    /// Sends the messages whose writes have become durable, and reports those writes to raft-rs.
    pub fn poll_disk(&mut self, send: &mut dyn FnMut(RaftMessage)) -> Result<(), FatalError> {
        self.transfer_notices.drain(..).for_each(&mut *send);
        if let Some(number) = self.writer.release_durable(send)? {
            self.raw.on_persist_ready(number);
        }
        // A received snapshot counts as applied once raft-rs knows that it is durable.
        if !self.writer.is_installing_snapshot() {
            self.raw.advance_apply();
        }
        self.enforce_timeout();
        Ok(())
    }

    fn enforce_timeout(&mut self) {
        self.timeouts.enforce(&mut self.raw, self.writer.last_latency_ticks());
    }

    fn persist(
        &mut self,
        hard_state: Option<&HardState>,
        entries: &[Entry],
        sync: bool,
    ) -> Result<(), FatalError> {
        if hard_state.is_none() && entries.is_empty() {
            return Ok(());
        }
        let (hard_state, entries) = (hard_state.cloned(), entries.to_vec());
        let log = self.raw.mut_store();
        log.append(&entries);
        if let Some(hard_state) = &hard_state {
            log.set_hard_state(hard_state.clone());
        }
        Ok(self.writer.write(DiskWrite::Append { hard_state, entries, sync })?)
    }

    fn install_snapshot(
        &mut self,
        snapshot: &Snapshot,
        hard_state: Option<HardState>,
    ) -> Result<(), FatalError> {
        let meta = snapshot.get_metadata();
        let position = LogPosition { index: meta.index, term: meta.term };
        let machine = StateMachine::restore(&snapshot.data)?;
        machine.check_version()?;
        let mut hard_state = hard_state.unwrap_or_else(|| self.log().hard_state().clone());
        hard_state.commit = hard_state.commit.max(position.index);
        let log = self.raw.mut_store();
        log.set_hard_state(hard_state.clone());
        log.reset(position, ConfState::from(machine.conf()));
        let data = snapshot.data.clone();
        self.writer.write(DiskWrite::Reset { hard_state, snapshot: position, data })?;
        self.machine = machine;
        self.snapshot_index = position.index;
        self.snapshot_count += 1;
        Ok(())
    }

    fn apply(&mut self, entries: &[Entry], step: &mut RaftStepOutput) -> Result<(), FatalError> {
        for entry in entries {
            let applied = self.machine.applied();
            debug_assert_eq!(entry.index - 1, applied, "entries must be applied in order");
            match entry.get_entry_type() {
                EntryType::EntryNormal if !entry.data.is_empty() => {
                    step.applied.push(self.machine.apply(entry.index, &entry.data)?);
                    self.machine.check_version()?;
                }
                EntryType::EntryConfChangeV2 => {
                    step.config_changes.extend(self.reconfigure(entry)?)
                }
                _ => self.machine.skip(entry.index),
            }
        }
        Ok(())
    }

    fn reconfigure(&mut self, entry: &Entry) -> Result<Option<(u64, GroupConfig)>, FatalError> {
        let malformed = |error: protobuf::ProtobufError| MalformedMessage {
            what: "Raft configuration change",
            reason: error.to_string(),
        };
        let mut change = ConfChangeV2::default();
        change.merge_from_bytes(&entry.data).map_err(malformed)?;
        // An invalid change is rejected deterministically, so every node skips it.
        match self.raw.apply_conf_change(&change) {
            Ok(state) => {
                let conf = GroupConfig::from(&state);
                self.machine.reconfigure(entry.index, conf.clone());
                self.raw.mut_store().set_conf(state);
                Ok(Some((entry.index, conf)))
            }
            Err(error) => {
                tracing::warn!(%error, index = entry.index, "skipped an invalid Raft configuration change");
                self.machine.skip(entry.index);
                Ok(None)
            }
        }
    }

    /// Saves a snapshot and compacts the log if enough entries were applied since the last
    /// snapshot.
    pub fn maybe_snapshot(&mut self) -> Result<(), FatalError> {
        let index = self.machine.applied();
        let since = index - self.snapshot_index;
        let snapshot_after = self.settings.snapshot_after.max(1);
        let is_due = since >= snapshot_after;
        let is_oversized = self.log().bytes() > MAX_LOG_BYTES && since > 0;
        let through = self.machine.secrets.erase_through;
        let has_plaintext = through > self.log().base().index;
        if !has_plaintext && through > self.erased_through {
            self.erased_through = through;
            self.writer.write(DiskWrite::Erase { through })?;
        }
        if !is_due && !is_oversized && !has_plaintext || !self.writer.is_snapshot_durable() {
            return Ok(());
        }
        let Some(position) = self.position(index) else { return Ok(()) };
        // Keep some entries, so that a slightly lagging follower does not need a snapshot.
        let keep = if is_oversized || has_plaintext { 0 } else { snapshot_after / 4 };
        let base = index.saturating_sub(keep).max(self.log().base().index);
        let Some(base) = self.position(base) else { return Ok(()) };
        let data = self.machine.snapshot().into();
        self.writer.write(DiskWrite::Compact { snapshot: position, data, base })?;
        self.raw.mut_store().compact(base);
        self.snapshot_index = index;
        self.snapshot_count += 1;
        Ok(())
    }

    fn position(&self, index: u64) -> Option<LogPosition> {
        let term = self.raw.raft.raft_log.term(index).ok()?;
        Some(LogPosition { index, term })
    }

    /// Creates a snapshot of the current state if raft-rs has requested one for a follower.
    fn offer_snapshot(&mut self) {
        if !self.log().take_snapshot_request() {
            return;
        }
        let Some(position) = self.position(self.machine.applied()) else { return };
        let mut snapshot = Snapshot::default();
        snapshot.data = self.machine.snapshot().into();
        snapshot.mut_metadata().index = position.index;
        snapshot.mut_metadata().term = position.term;
        snapshot.mut_metadata().set_conf_state(ConfState::from(self.machine.conf()));
        let bytes = snapshot.compute_size();
        tracing::info!(index = position.index, bytes, "created a snapshot for a follower");
        self.log().offer_snapshot(snapshot);
    }
}

fn raw_node(
    settings: &RaftSettings,
    loaded: &LoadedLog,
    machine: &StateMachine,
) -> Result<RawNode<MemLog>, FatalError> {
    let config = Config {
        id: settings.me.0,
        applied: machine.applied(),
        election_tick: ELECTION_TICKS,
        heartbeat_tick: HEARTBEAT_TICKS,
        max_election_tick: MAX_BACKOFF_FACTOR * 2 * ELECTION_TICKS + 1,
        max_size_per_msg: MAX_APPEND_BYTES,
        max_inflight_msgs: MAX_INFLIGHT_APPENDS,
        max_uncommitted_size: MAX_UNCOMMITTED_BYTES,
        max_committed_size_per_ready: MAX_APPLY_BYTES,
        check_quorum: true,
        pre_vote: true,
        ..Config::default()
    };
    let log = MemLog::new(loaded, ConfState::from(machine.conf()));
    RawNode::new(&config, log, &slog_bridge::logger())
        .map_err(|error| FatalError::Raft(error.to_string()))
}

/// Whether handling `message` would write entries or a snapshot.
fn has_payload(message: &RaftMessage) -> bool {
    !message.get_entries().is_empty() || message.get_msg_type() == MessageType::MsgSnapshot
}
