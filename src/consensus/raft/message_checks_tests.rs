use raft::eraftpb::{ConfState, Entry, HardState};
use raft::{Config, RawNode};

use super::*;
use crate::raft::log::{LoadedLog, LogPosition};
use crate::raft::slog_bridge;

const ME: NodeId = NodeId(1);

fn entry(index: u64, term: u64) -> Entry {
    Entry { index, term, ..Entry::default() }
}

/// A follower in term 2 whose log holds (1, 1), (2, 1), (3, 2), committed up to 2.
fn follower() -> RawNode<MemLog> {
    let hard_state = HardState { term: 2, commit: 2, ..HardState::default() };
    let entries = vec![entry(1, 1), entry(2, 1), entry(3, 2)];
    let loaded =
        LoadedLog { hard_state, base: LogPosition::default(), entries, ..LoadedLog::default() };
    let mut conf = ConfState::default();
    conf.set_voters(vec![1, 2, 3]);
    let config = Config { id: ME.0, ..Config::default() };
    RawNode::new(&config, MemLog::new(&loaded, conf), &slog_bridge::logger()).unwrap()
}

fn message(kind: MessageType) -> RaftMessage {
    let mut message = RaftMessage::default();
    message.set_msg_type(kind);
    message.from = 2;
    message.to = ME.0;
    message.term = 2;
    message
}

fn parsed(message: &RaftMessage) -> Result<RaftMessage, MalformedMessage> {
    parse(NodeId(2), ME, &message.write_to_bytes().unwrap())
}

fn append(index: u64, log_term: u64, entries: Vec<Entry>) -> RaftMessage {
    let mut append = message(MessageType::MsgAppend);
    (append.index, append.log_term) = (index, log_term);
    append.set_entries(entries.into());
    append
}

#[test]
fn forged_misaddressed_and_local_messages_are_rejected() {
    let good = message(MessageType::MsgHeartbeat);
    assert_eq!(parsed(&good), Ok(good.clone()));
    let mut foreign = good.clone();
    foreign.from = 3;
    assert!(parsed(&foreign).unwrap_err().reason.contains("claims to be from n3"));
    let mut stray = good;
    stray.to = 3;
    assert!(parsed(&stray).unwrap_err().reason.contains("addressed to n3"));
    for kind in [MessageType::MsgHup, MessageType::MsgPropose, MessageType::MsgBeat] {
        assert!(parsed(&message(kind)).is_err(), "{kind:?} was taken");
    }
    assert!(parsed(&message(MessageType::MsgReadIndex)).is_err(), "raft-rs would panic on it");
    let mut without_term = message(MessageType::MsgAppend);
    without_term.term = 0;
    assert!(parsed(&without_term).unwrap_err().reason.contains("term 0"));
    let mut request = message(MessageType::MsgReadIndex);
    request.entries.push(Entry::default());
    assert!(parsed(&request).unwrap_err().reason.contains("term 2"), "raft-rs would panic on it");
    let mut preferred = message(MessageType::MsgRequestPreVote);
    preferred.priority = -1;
    assert!(parsed(&preferred).unwrap_err().reason.contains("priority"), "so would it on this");
    assert!(parse(NodeId(2), ME, b"\xff").is_err());
}

#[test]
fn a_heartbeat_that_reveals_log_loss_is_fatal() {
    let node = follower();
    let mut heartbeat = message(MessageType::MsgHeartbeat);
    heartbeat.commit = 3;
    assert_eq!(admit(&node.raft, &heartbeat), Ok(()));
    heartbeat.commit = 4;
    let forgot = FatalError::LogTruncated { node: ME, last: 3, confirmed: 4 };
    assert_eq!(admit(&node.raft, &heartbeat), Err(RaftMessageRejection::Fatal(forgot)));
    heartbeat.term = 1;
    assert_eq!(admit(&node.raft, &heartbeat), Ok(()), "raft-rs ignores an older term");
}

#[test]
fn invalid_appends_are_dropped() {
    let node = follower();
    assert_eq!(admit(&node.raft, &append(2, 1, vec![entry(3, 2), entry(4, 2)])), Ok(()));
    let mut change = entry(4, 2);
    change.set_entry_type(EntryType::EntryConfChange);
    let bad = [
        append(2, 1, vec![entry(4, 2)]),
        append(2, 1, vec![entry(3, 3)]),
        append(u64::MAX, 1, vec![entry(0, 1)]),
        append(3, 2, vec![change]),
        append(1, 1, vec![entry(2, 2)]),
        append(0, 0, vec![entry(1, 0)]),
        append(9, 0, vec![entry(10, 2)]),
        append(0, 1, vec![entry(1, 1)]),
    ];
    for message in bad {
        let rejected = admit(&node.raft, &message);
        assert!(
            matches!(rejected, Err(RaftMessageRejection::Drop(_))),
            "{message:?}: {rejected:?}"
        );
    }
}

#[test]
fn nobody_acknowledges_what_was_never_sent() {
    let node = follower();
    let mut response = message(MessageType::MsgAppendResponse);
    response.index = 4;
    assert!(matches!(admit(&node.raft, &response), Err(RaftMessageRejection::Drop(_))));
    response.index = 3;
    assert_eq!(admit(&node.raft, &response), Ok(()));
}

#[test]
fn a_snapshot_must_match_its_metadata() {
    let node = follower();
    let machine =
        StateMachine::bootstrap(9, GroupConfig::new([1, 2, 3].map(NodeId).to_vec(), Vec::new()));
    let mut offer = message(MessageType::MsgSnapshot);
    offer.mut_snapshot().data = machine.snapshot().into();
    offer.mut_snapshot().mut_metadata().index = 9;
    offer.mut_snapshot().mut_metadata().term = 2;
    offer.mut_snapshot().mut_metadata().mut_conf_state().set_voters(vec![1, 2, 3]);
    assert_eq!(admit(&node.raft, &offer), Ok(()));
    for term in [0, 3] {
        let mut other = offer.clone();
        other.mut_snapshot().mut_metadata().term = term;
        assert!(
            matches!(admit(&node.raft, &other), Err(RaftMessageRejection::Drop(_))),
            "term {term}"
        );
    }
    let mut damaged = offer.clone();
    damaged.mut_snapshot().data = vec![1, 9].into();
    assert!(matches!(admit(&node.raft, &damaged), Err(RaftMessageRejection::Drop(_))));
    offer.mut_snapshot().mut_metadata().index = 10;
    assert!(matches!(admit(&node.raft, &offer), Err(RaftMessageRejection::Drop(_))));
    offer.mut_snapshot().data = vec![9, 9].into();
    assert!(matches!(
        admit(&node.raft, &offer),
        Err(RaftMessageRejection::Fatal(FatalError::UnsupportedFormat(_)))
    ));
}

#[test]
fn a_group_has_voters_and_nobody_twice() {
    let group = |voters: &[u64], learners: &[u64], outgoing: &[u64], next: &[u64]| {
        let mut conf = ConfState::default();
        conf.set_voters(voters.to_vec());
        conf.set_learners(learners.to_vec());
        conf.set_voters_outgoing(outgoing.to_vec());
        conf.set_learners_next(next.to_vec());
        is_valid_config(&conf)
    };
    assert!(group(&[1, 2, 3], &[4], &[], &[]));
    assert!(group(&[1, 2], &[4], &[1, 2, 3], &[3]), "while it changes");
    assert!(!group(&[], &[1], &[], &[]));
    assert!(!group(&[1, 1], &[], &[], &[]));
    assert!(!group(&[1, 0], &[], &[], &[]));
    assert!(!group(&[1, 2], &[2], &[], &[]));
    assert!(!group(&[1, 2], &[], &[], &[3]));
}

#[test]
fn a_second_leader_and_an_implausible_term_are_rejected() {
    let mut node = follower();
    let heartbeat = message(MessageType::MsgHeartbeat);
    node.raft.leader_id = 3;
    assert!(matches!(admit(&node.raft, &heartbeat), Err(RaftMessageRejection::Drop(_))));
    node.raft.leader_id = 2;
    assert_eq!(admit(&node.raft, &heartbeat), Ok(()));
    let mut vote = message(MessageType::MsgRequestVote);
    vote.term = u64::MAX;
    assert!(matches!(admit(&node.raft, &vote), Err(RaftMessageRejection::Drop(_))));
    vote.term = 1 << 60;
    assert_eq!(admit(&node.raft, &vote), Ok(()));
}

/// raft-rs would forward the request under the requester's id, and the leader would reject it as
/// forged.
#[test]
fn a_follower_does_not_forward_read_index_requests() {
    let mut node = follower();
    node.raft.leader_id = 3;
    let mut request = message(MessageType::MsgReadIndex);
    request.term = 0;
    request.entries.push(Entry::default());
    let request = parsed(&request).unwrap();
    assert!(matches!(admit(&node.raft, &request), Err(RaftMessageRejection::Drop(_))));
}
