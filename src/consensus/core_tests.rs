use faasm_types::id::Incarnation;
use faasm_wire::consensus::{JoinVerdict, RequestId, SessionId};

use super::*;
use crate::raft::group_config::GroupConfig;
use crate::raft::log::{DiskError, DiskWrite};
use crate::testnet::{key, put};

/// Records the writes that it receives.
#[derive(Default)]
pub(super) struct RecordingRaftDisk {
    written: std::rc::Rc<std::cell::RefCell<Vec<String>>>,
    submitted: u64,
    /// Overrides the durable sequence number, to simulate a slow disk.
    slow: std::rc::Rc<std::cell::Cell<Option<u64>>>,
}

impl RaftDisk for RecordingRaftDisk {
    fn submit(&mut self, sequence: u64, write: DiskWrite) -> Result<(), DiskError> {
        self.submitted = sequence;
        let text = match write {
            DiskWrite::Append { hard_state, entries, sync } => {
                let hard_state = if hard_state.is_some() { " hard state" } else { "" };
                format!("write {} entries{hard_state}, sync: {sync}", entries.len())
            }
            DiskWrite::Reset { snapshot, .. } => format!("reset to {}", snapshot.index),
            DiskWrite::Compact { snapshot, base, .. } => {
                format!("save snapshot {}, compact to {}", snapshot.index, base.index)
            }
            DiskWrite::Witness(log_ids) => format!("witness {}", log_ids.len()),
            DiskWrite::Erase { through } => format!("erase through {through}"),
        };
        self.written.borrow_mut().push(text);
        Ok(())
    }

    fn durable(&mut self) -> Result<u64, DiskError> {
        Ok(self.slow.get().unwrap_or(self.submitted))
    }

    fn flush(&mut self) -> Result<(), DiskError> {
        Ok(())
    }
}

pub(super) struct CoreFixture {
    pub core: ConsensusCore<RecordingRaftDisk>,
    slow: std::rc::Rc<std::cell::Cell<Option<u64>>>,
    /// Disk writes and messages, in order.
    trace: std::rc::Rc<std::cell::RefCell<Vec<String>>>,
    now: Instant,
}

fn settings(me: u64, voters: u64) -> CoreSettings {
    let raft = RaftSettings {
        me: NodeId(me),
        initial_config: Some(GroupConfig::new((1..=voters).map(NodeId).collect(), vec![])),
        snapshot_after: 4,
        seed: 1,
    };
    CoreSettings {
        raft,
        incarnation: Incarnation(1),
        session_ttl: Duration::from_secs(3),
        replace_after: Duration::from_secs(60),
        http: "here".into(),
        key: None,
        bootstrap_command: None,
        last_proposal_number: Arc::default(),
        restarts: 0,
    }
}

impl CoreFixture {
    pub fn new(voters: u64) -> Self {
        let disk = RecordingRaftDisk::default();
        let (trace, slow) = (disk.written.clone(), disk.slow.clone());
        let mut core =
            ConsensusCore::open(&settings(1, voters), disk, LoadedLog::default()).unwrap();
        for other in 2..=voters {
            core.on_message(NodeId(other), ConsensusMessage::JoinResponse(JoinVerdict::Accepted));
        }
        if voters > 1 {
            core.flush(Instant::now(), &mut |_| {}).unwrap();
        }
        trace.borrow_mut().clear();
        Self { core, slow, trace, now: Instant::now() }
    }

    pub fn flush(&mut self) -> Vec<CoreEffect> {
        let mut effects = Vec::new();
        let trace = self.trace.clone();
        let flushed = self.core.flush(self.now, &mut |effect| {
            if let CoreEffect::Raft(message) = &effect {
                trace.borrow_mut().push(format!("send {:?}", message.get_msg_type()));
            }
            effects.push(effect);
        });
        flushed.unwrap();
        effects
    }

    pub fn tick(&mut self) -> Vec<CoreEffect> {
        self.now += Duration::from_millis(100);
        let mut effects = Vec::new();
        self.core.tick(self.now, &mut |effect| effects.push(effect));
        effects.extend(self.flush());
        effects
    }

    /// While `slow` is set, the disk accepts writes but completes none.
    fn slow_disk(&mut self, slow: bool) {
        self.slow.set(slow.then_some(0));
    }

    /// The leader of three voters, of which only node 2 responds.
    pub fn leader() -> Self {
        let mut test = Self::new(3);
        for _ in 0..40 {
            for effect in test.tick() {
                test.respond(effect);
            }
            test.flush().into_iter().for_each(|effect| test.respond(effect));
            if test.core.raft().is_leader() {
                test.trace.borrow_mut().clear();
                return test;
            }
        }
        panic!("it does not lead after 40 ticks");
    }

    /// Responds to a Raft message on behalf of node 2.
    pub fn respond(&mut self, effect: CoreEffect) {
        let CoreEffect::Raft(message) = effect else { return };
        let kind = match message.get_msg_type() {
            MessageType::MsgRequestPreVote => MessageType::MsgRequestPreVoteResponse,
            MessageType::MsgRequestVote => MessageType::MsgRequestVoteResponse,
            MessageType::MsgHeartbeat => MessageType::MsgHeartbeatResponse,
            MessageType::MsgAppend => MessageType::MsgAppendResponse,
            _ => return,
        };
        if message.to == 2 {
            let mut response = from_leader(kind);
            (response.term, response.context) = (message.term, message.context.clone());
            response.index = message.index + message.entries.len() as u64;
            self.core.on_raft_message(response).unwrap();
        }
    }

    /// What was written and sent since the last time.
    fn take_trace(&self) -> Vec<String> {
        std::mem::take(&mut *self.trace.borrow_mut())
    }

    fn tick_until_live(&mut self) {
        for _ in 0..40 {
            self.tick();
            if self.core.live_until().is_some() {
                return;
            }
        }
        panic!("no session after 40 ticks");
    }

    fn propose(&mut self, command: ConsensusCommand) -> u64 {
        let deadline = self.now + Duration::from_secs(5);
        self.core.propose(command, 10, deadline, self.now).unwrap()
    }
}

pub(super) fn from_leader(kind: MessageType) -> RaftMessage {
    let mut message = RaftMessage::default();
    message.set_msg_type(kind);
    message.from = 2;
    message.to = 1;
    (message.term, message.index, message.log_term) = (2, 1, 1);
    message
}

#[test]
fn one_voter_elects_itself_opens_its_session_and_applies() {
    let mut test = CoreFixture::new(1);
    test.tick_until_live();
    assert_eq!(test.core.status().leader, Some(NodeId(1)));
    let number = test.propose(put("f"));
    let effects = test.flush();
    let [CoreEffect::Changed(changes), CoreEffect::ProposalApplied(settled, applied, _)] =
        &effects[..]
    else {
        panic!("{effects:?}");
    };
    assert_eq!(*settled, number);
    let entry = test.core.machine().functions()[&key("f")].clone();
    assert_eq!(entry.version, applied.index);
    assert_eq!(changes, &vec![MachineChange::Function(key("f"), Some(entry))]);
}

#[test]
fn concurrent_proposals_share_one_disk_write() {
    let mut test = CoreFixture::new(1);
    test.tick_until_live();
    test.trace.borrow_mut().clear();
    test.propose(put("f"));
    test.propose(put("g"));
    test.flush();
    let synced: Vec<_> =
        test.trace.borrow().iter().filter(|note| note.ends_with("true")).cloned().collect();
    assert_eq!(synced, vec!["write 2 entries, sync: true"]);
}

#[test]
fn a_follower_acknowledges_what_is_synced_and_not_before() {
    let mut test = CoreFixture::new(3);
    let mut append = from_leader(MessageType::MsgAppend);
    let mut entry = raft::eraftpb::Entry::default();
    (entry.index, entry.term) = (2, 2);
    append.set_entries(vec![entry].into());
    test.core.on_raft_message(append).unwrap();
    test.flush();
    assert_eq!(
        *test.trace.borrow(),
        vec!["write 1 entries hard state, sync: true", "send MsgAppendResponse"]
    );
}

#[test]
fn a_vote_is_synced_before_it_is_given() {
    let mut test = CoreFixture::new(3);
    test.core.on_raft_message(from_leader(MessageType::MsgRequestVote)).unwrap();
    test.flush();
    assert_eq!(
        *test.trace.borrow(),
        vec!["write 0 entries hard state, sync: true", "send MsgRequestVoteResponse"]
    );
}

#[test]
fn a_slow_disk_delays_acknowledgements_but_not_heartbeat_responses() {
    let mut test = CoreFixture::new(3);
    test.slow_disk(true);
    let mut append = from_leader(MessageType::MsgAppend);
    let mut entry = raft::eraftpb::Entry::default();
    (entry.index, entry.term) = (2, 2);
    append.set_entries(vec![entry].into());
    test.core.on_raft_message(append).unwrap();
    test.flush();
    assert_eq!(test.take_trace(), ["write 1 entries hard state, sync: true"]);
    for _ in 0..90 {
        test.core.on_raft_message(from_leader(MessageType::MsgHeartbeat)).unwrap();
        test.tick();
        assert_eq!(test.take_trace(), ["send MsgHeartbeatResponse"]);
    }
    test.slow_disk(false);
    test.flush();
    assert_eq!(test.take_trace(), ["send MsgAppendResponse"]);
}

#[test]
fn a_vote_waits_for_a_slow_disk_and_the_time_does_not_count_towards_an_election() {
    let mut test = CoreFixture::new(3);
    test.slow_disk(true);
    test.core.on_raft_message(from_leader(MessageType::MsgRequestVote)).unwrap();
    for _ in 0..50 {
        test.tick();
    }
    assert_eq!(test.take_trace(), ["write 0 entries hard state, sync: true"]);
    test.slow_disk(false);
    test.flush();
    assert_eq!(test.take_trace(), ["send MsgRequestVoteResponse"]);
}

#[test]
fn a_leader_tolerates_a_slow_disk_but_stops_heartbeats_on_a_stalled_one() {
    let mut test = CoreFixture::leader();
    while test.core.established_term.is_none() {
        test.tick().into_iter().for_each(|effect| test.respond(effect));
    }
    test.slow_disk(true);
    test.propose(put("f"));
    let mut heartbeats = 0;
    for tick in 1..=200 {
        test.tick().into_iter().for_each(|effect| test.respond(effect));
        heartbeats += test.take_trace().iter().filter(|note| *note == "send MsgHeartbeat").count();
        if tick == 90 {
            assert!(test.core.raft().is_leader() && heartbeats >= 80, "{heartbeats} in 90 ticks");
            assert!(test.core.live_until().unwrap() > test.now, "its session is renewed");
            assert_eq!(test.core.machine().functions().len(), 0, "it is not durable here");
        }
        if tick == 110 {
            heartbeats = 0;
        }
    }
    assert_eq!(heartbeats, 0);
    test.slow_disk(false);
    for _ in 0..4 {
        test.tick().into_iter().for_each(|effect| test.respond(effect));
    }
    assert_eq!(test.core.machine().functions().len(), 1, "both of the majority have it");
}

#[test]
fn a_snapshot_is_saved_and_the_log_compacted_after_so_many_entries() {
    let mut test = CoreFixture::new(1);
    test.tick_until_live();
    for n in 0..8 {
        test.propose(put(&format!("f{n}")));
        test.flush();
    }
    let trace = test.trace.borrow();
    let snapshots: Vec<_> = trace.iter().filter(|note| note.contains("snapshot")).collect();
    assert_eq!(snapshots, ["save snapshot 5, compact to 4", "save snapshot 9, compact to 8"]);
    assert_eq!(test.core.raft().snapshot_count(), 2);
}

#[test]
fn a_follower_hands_proposals_and_renewals_to_the_leader() {
    let mut test = CoreFixture::new(3);
    test.core.on_raft_message(from_leader(MessageType::MsgHeartbeat)).unwrap();
    let number = test.propose(put("f"));
    let effects = test.flush();
    let sent: Vec<_> = effects
        .iter()
        .filter_map(|effect| match effect {
            CoreEffect::Send(NodeId(2), ConsensusMessage::Propose(proposals)) => Some(proposals),
            _ => None,
        })
        .flatten()
        .map(|proposal| proposal.id.number)
        .collect();
    assert_eq!(sent, vec![number - 1, number], "the one that opens the session, and the caller's");
}

#[test]
fn a_proposal_without_a_leader_times_out() {
    let mut test = CoreFixture::new(3);
    let number = test.propose(put("f"));
    for tick in 1..=50 {
        let effects = test.tick();
        let given_up =
            effects.iter().any(|e| matches!(e, CoreEffect::ProposalTimedOut(n) if *n == number));
        assert_eq!(given_up, tick == 50, "at tick {tick}");
    }
}

#[test]
fn a_peer_proposes_in_its_own_name_and_ends_its_own_session_only() {
    let mut test = CoreFixture::new(1);
    test.tick_until_live();
    let id = |node| RequestId { node: NodeId(node), incarnation: Incarnation(1), number: 1 };
    let mine = SessionId { node: NodeId(1), incarnation: Incarnation(1), opened: 3 };
    assert_eq!(test.core.machine().session(NodeId(1)).unwrap().id, mine);
    let expire =
        LogProposal { id: id(2), command: ConsensusCommand::ExpireSession { session: mine } };
    let forged = LogProposal { id: id(3), command: put("f") };
    test.core.on_message(NodeId(2), ConsensusMessage::Propose(vec![expire, forged]));
    test.flush();
    assert!(test.core.machine().session(NodeId(1)).is_some());
    assert!(test.core.machine().functions().is_empty());
    let honest = LogProposal { id: id(2), command: put("f") };
    test.core.on_message(NodeId(2), ConsensusMessage::Propose(vec![honest]));
    test.flush();
    assert_eq!(test.core.machine().functions().len(), 1);
}

#[test]
fn a_node_that_closes_ends_its_own_session() {
    let mut test = CoreFixture::new(1);
    test.tick_until_live();
    test.core.close(test.now + Duration::from_secs(1), test.now);
    assert_eq!(test.core.live_until(), None);
    test.flush();
    assert!(test.core.is_session_closed());
    assert!(test.core.machine().session(NodeId(1)).is_none());
}

#[test]
fn rejection_by_the_cluster_is_fatal() {
    let mut test = CoreFixture::new(1);
    // A later incarnation of this node has already proposed a command.
    let id = RequestId { node: NodeId(1), incarnation: Incarnation(7), number: 1 };
    for _ in 0..40 {
        test.now += Duration::from_millis(100);
        let now = test.now;
        test.core.tick(now, &mut |_| {});
        let later = LogProposal { id, command: put("f") };
        test.core.on_message(NodeId(1), ConsensusMessage::Propose(vec![later]));
        if let Err(fatal) = test.core.flush(now, &mut |_| {}) {
            let text = fatal.to_string();
            assert!(
                text.contains("rejected this node") && text.contains("data directory"),
                "{text}"
            );
            return;
        }
    }
    panic!("it went on");
}
