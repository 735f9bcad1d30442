//! Validates Raft messages from peers. raft-rs panics on some messages that no correct peer sends,
//! so they are rejected before they reach it.

use std::collections::BTreeSet;

use faasm_types::id::NodeId;
use faasm_wire::MalformedMessage;
use protobuf::Message as _;
use raft::eraftpb::{
    ConfChangeV2, ConfState, Entry, EntryType, Message as RaftMessage, MessageType,
};
use raft::{Raft, StateRole};

use super::fatal_error::FatalError;
use super::group_config::GroupConfig;
use super::log::MemLog;
use crate::machine::StateMachine;
use crate::snapshot;

/// A message's term may exceed this value or the local term, whichever is greater, by at most
/// [`MAX_TERM_JUMP`]. Real elections never get that far, and a term near `u64::MAX` would overflow at
/// every start.
const MAX_PLAUSIBLE_TERM: u64 = 1 << 62;
/// See [`MAX_PLAUSIBLE_TERM`].
const MAX_TERM_JUMP: u64 = 1 << 32;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RaftMessageRejection {
    /// Ignore the message, as if it had been lost.
    Drop(String),
    /// The message proves that this member cannot continue.
    Fatal(FatalError),
}

/// Decodes a Raft message from `from` and performs the checks that need no Raft state.
pub fn parse(from: NodeId, me: NodeId, bytes: &[u8]) -> Result<RaftMessage, MalformedMessage> {
    let malformed = |reason: String| MalformedMessage { what: "Raft message", reason };
    let mut message = RaftMessage::default();
    message.merge_from_bytes(bytes).map_err(|error| malformed(error.to_string()))?;
    if message.to != me.0 {
        return Err(malformed(format!("addressed to n{}, but received by {me}", message.to)));
    }
    if message.from != from.0 {
        return Err(malformed(format!("sent by {from}, but claims to be from n{}", message.from)));
    }
    let kind = message.get_msg_type();
    if !is_peer_message(kind) {
        return Err(malformed(format!("message type {kind:?} is not allowed from a peer")));
    }
    if (message.term == 0) != (kind == MessageType::MsgReadIndex) {
        return Err(malformed(format!("invalid term {} for {kind:?}", message.term)));
    }
    if message.priority != 0 || message.deprecated_priority != 0 {
        return Err(malformed("election priority is not supported".to_owned()));
    }
    let is_read = matches!(kind, MessageType::MsgReadIndex | MessageType::MsgReadIndexResp);
    if is_read && message.entries.len() != 1 {
        return Err(malformed(format!("expected 1 read context, found {}", message.entries.len())));
    }
    Ok(message)
}

fn is_peer_message(kind: MessageType) -> bool {
    use MessageType as T;
    matches!(
        kind,
        T::MsgAppend
            | T::MsgAppendResponse
            | T::MsgRequestVote
            | T::MsgRequestVoteResponse
            | T::MsgRequestPreVote
            | T::MsgRequestPreVoteResponse
            | T::MsgSnapshot
            | T::MsgHeartbeat
            | T::MsgHeartbeatResponse
            | T::MsgReadIndex
            | T::MsgReadIndexResp
            | T::MsgTimeoutNow
            | T::MsgTransferLeader
    )
}

/// Checks a message against the current Raft state before raft-rs handles it.
pub fn admit(raft: &Raft<MemLog>, message: &RaftMessage) -> Result<(), RaftMessageRejection> {
    if message.term < raft.term && message.term != 0 {
        return Ok(());
    }
    let max_term = raft.term.max(MAX_PLAUSIBLE_TERM).saturating_add(MAX_TERM_JUMP);
    ensure(message.term <= max_term, || {
        format!("term {} is implausibly far ahead of the local term {}", message.term, raft.term)
    })?;
    if is_leader_message(message.get_msg_type()) && message.term == raft.term {
        let known = raft.leader_id;
        ensure(known == raft::INVALID_ID || known == message.from, || {
            format!("n{} is already the leader of term {}", known, raft.term)
        })?;
    }
    match message.get_msg_type() {
        // raft-rs would forward the request under the requester's id, which the leader would
        // reject. The requester retries anyway.
        MessageType::MsgReadIndex => {
            ensure(raft.state == StateRole::Leader, || "this node is not the leader".to_owned())
        }
        MessageType::MsgHeartbeat => check_heartbeat(raft, message),
        MessageType::MsgAppend => check_append(raft, message),
        MessageType::MsgAppendResponse if !message.reject => {
            let last = raft.raft_log.last_index();
            ensure(message.index <= last, || {
                format!("acknowledged index {} is beyond the last log index {last}", message.index)
            })
        }
        MessageType::MsgSnapshot => check_snapshot(message),
        MessageType::MsgTimeoutNow => ensure(message.from == raft.leader_id, || {
            format!("leadership transfer from n{}, which is not the leader", message.from)
        }),
        _ => Ok(()),
    }
}

/// Whether only the leader of a term sends this message type.
fn is_leader_message(kind: MessageType) -> bool {
    matches!(kind, MessageType::MsgAppend | MessageType::MsgHeartbeat | MessageType::MsgSnapshot)
}

/// The commit index in a heartbeat never exceeds what the follower has acknowledged, so a greater
/// one proves that the follower has lost entries.
fn check_heartbeat(raft: &Raft<MemLog>, message: &RaftMessage) -> Result<(), RaftMessageRejection> {
    let last = raft.raft_log.last_index();
    if message.commit <= last {
        return Ok(());
    }
    let (node, confirmed) = (NodeId(raft.id), message.commit);
    Err(RaftMessageRejection::Fatal(FatalError::LogTruncated { node, last, confirmed }))
}

fn check_append(raft: &Raft<MemLog>, message: &RaftMessage) -> Result<(), RaftMessageRejection> {
    let mut index = message.index;
    let mut term = message.log_term;
    // raft-rs reports term 0 for an index beyond the log, so it would treat such a position as a
    // match.
    ensure((index == 0) == (term == 0), || {
        format!("invalid previous entry (index {index}, term {term})")
    })?;
    for entry in message.get_entries() {
        ensure(is_supported_entry(entry), || {
            format!("entry {} has an unsupported type or is malformed", entry.index)
        })?;
        let follows = Some(entry.index) == index.checked_add(1) && entry.term >= term.max(1);
        ensure(follows && entry.term <= message.term, || {
            format!("entry ({}, {}) cannot follow ({index}, {term})", entry.index, entry.term)
        })?;
        (index, term) = (entry.index, entry.term);
    }
    let committed = raft.raft_log.committed;
    let first = raft.store().base().index + 1;
    let conflict = message.get_entries().iter().find(|entry| {
        (first..=committed).contains(&entry.index)
            && raft.raft_log.term(entry.index).is_ok_and(|term| term != entry.term)
    });
    ensure(conflict.is_none(), || "append conflicts with a committed entry".to_owned())
}

fn is_supported_entry(entry: &Entry) -> bool {
    match entry.get_entry_type() {
        EntryType::EntryNormal => true,
        EntryType::EntryConfChangeV2 => {
            ConfChangeV2::default().merge_from_bytes(&entry.data).is_ok()
        }
        EntryType::EntryConfChange => false,
    }
}

fn check_snapshot(message: &RaftMessage) -> Result<(), RaftMessageRejection> {
    let data = &message.get_snapshot().data;
    let machine =
        StateMachine::restore(data).map_err(|error| match snapshot::is_newer_format(data) {
            true => RaftMessageRejection::Fatal(FatalError::UnsupportedFormat(error)),
            false => RaftMessageRejection::Drop(error.to_string()),
        })?;
    let meta = message.get_snapshot().get_metadata();
    let (index, term) = (meta.index, meta.term);
    ensure(machine.applied() == index, || {
        format!("snapshot for index {index} contains the state at index {}", machine.applied())
    })?;
    ensure(index > 0 && (1..=message.term).contains(&term), || {
        format!("invalid snapshot position ({index}, {term}) in term {}", message.term)
    })?;
    ensure(is_valid_config(meta.get_conf_state()), || {
        "snapshot has an invalid configuration".to_owned()
    })?;
    ensure(GroupConfig::from(meta.get_conf_state()) == *machine.conf(), || {
        format!("configuration in the metadata of snapshot {index} does not match its contents")
    })
}

/// Whether `conf` has voters and gives each member one role, or a valid pair of roles in a joint
/// configuration.
fn is_valid_config(conf: &ConfState) -> bool {
    let set = |ids: &[u64]| -> Option<BTreeSet<u64>> {
        let set: BTreeSet<u64> = ids.iter().copied().filter(|id| *id != 0).collect();
        (set.len() == ids.len()).then_some(set)
    };
    let (Some(voters), Some(learners)) = (set(conf.get_voters()), set(conf.get_learners())) else {
        return false;
    };
    let Some(outgoing) = set(conf.get_voters_outgoing()) else { return false };
    let Some(next) = set(conf.get_learners_next()) else { return false };
    !voters.is_empty()
        && learners.is_disjoint(&voters)
        && learners.is_disjoint(&outgoing)
        && next.is_subset(&outgoing)
        && next.is_disjoint(&voters)
        && next.is_disjoint(&learners)
        && (!conf.auto_leave || !outgoing.is_empty())
}

fn ensure(condition: bool, reason: impl FnOnce() -> String) -> Result<(), RaftMessageRejection> {
    if condition { Ok(()) } else { Err(RaftMessageRejection::Drop(reason())) }
}

#[cfg(test)]
#[path = "message_checks_tests.rs"]
mod tests;
