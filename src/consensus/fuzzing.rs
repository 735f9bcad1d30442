//! Entry points for fuzz tests of the data that consensus reads from peers and from disk. Not part
//! of the API.

use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_types::id::{Incarnation, NodeId};
use faasm_wire::consensus::{ConsensusCommand, ConsensusMessage, JoinVerdict, LogProposal};
use faasm_wire::decode;
use protobuf::Message as _;
use raft::eraftpb::{Message as RaftMessage, MessageType};

use super::core::{ConsensusCore, CoreEffect, CoreSettings};
use super::entry;
use super::machine::StateMachine;
use super::raft::disk_thread::BlockingStore;
use super::raft::engine_disk::EngineDisk;
use super::raft::frames::MessageAssembler;
use super::raft::group_config::GroupConfig;
use super::raft::log::{DiskError, DiskWrite, LoadedLog, LogPosition, RaftDisk};
use super::raft::node::RaftSettings;
use super::raft::{message_checks, snapshot_file};

/// Any error means that the input was rejected.
type FuzzResult<T> = Result<T, Box<dyn std::error::Error>>;

const ME: NodeId = NodeId(1);
/// The sender of the messages that a [`FuzzedMember`] receives.
pub const PEER: NodeId = NodeId(2);
const TICK: Duration = Duration::from_millis(100);

pub fn entry(proposal: &LogProposal) -> Vec<u8> {
    entry::encode_entry(proposal)
}

pub fn read_entry(bytes: &[u8]) -> FuzzResult<()> {
    entry::decode_entry(bytes)?;
    Ok(())
}

/// Returns a snapshot of the state after applying `entries`.
pub fn build_snapshot(entries: &[Vec<u8>]) -> Vec<u8> {
    let mut machine = StateMachine::default();
    for (index, entry) in (1..).zip(entries) {
        // An entry that cannot be decoded is skipped.
        let _ = machine.apply(index, entry);
    }
    machine.snapshot()
}

/// Restores a snapshot, and checks that the restored state survives a round trip.
pub fn read_snapshot(bytes: &[u8]) -> FuzzResult<()> {
    let machine = StateMachine::restore(bytes)?;
    StateMachine::restore(&machine.snapshot())?;
    Ok(())
}

/// Writes a snapshot file for index 7 and term 2.
pub fn write_snapshot_file(dir: &Path, snapshot: &[u8]) -> FuzzResult<()> {
    snapshot_file::write(dir, LogPosition { index: 7, term: 2 }, snapshot)?;
    Ok(())
}

/// Reads the file that [`write_snapshot_file`] wrote.
pub fn read_snapshot_file(dir: &Path) -> FuzzResult<()> {
    snapshot_file::read(dir, LogPosition { index: 7, term: 2 })?;
    Ok(())
}

/// Opens a log directory as a starting node would.
pub fn open_log(dir: &Path) -> FuzzResult<()> {
    let (disk, loaded) = EngineDisk::open(dir)?;
    let settings = settings(&[ME]);
    ConsensusCore::open(&settings, ImmediateDisk(disk, 0), loaded)?;
    Ok(())
}

/// Creates a log directory and proposes `entries` commands.
pub fn create_log(dir: &Path, entries: u64) -> FuzzResult<()> {
    let (disk, loaded) = EngineDisk::open(dir)?;
    let mut core = ConsensusCore::open(&settings(&[ME]), ImmediateDisk(disk, 0), loaded)?;
    let now = Instant::now();
    for number in 0..entries {
        let command =
            ConsensusCommand::DeleteFunction { user: "alice".into(), name: number.to_string() };
        // Proposals beyond the pending limit are rejected, which is harmless here.
        let _ = core.propose(command, 100, now + TICK * 100, now);
        core.flush(now, &mut |_| ())?;
    }
    Ok(())
}

/// A disk that writes synchronously, with the sequence number of its last write.
struct ImmediateDisk(EngineDisk, u64);

impl RaftDisk for ImmediateDisk {
    fn submit(&mut self, sequence: u64, write: DiskWrite) -> Result<(), DiskError> {
        self.1 = sequence;
        self.0.perform_write(&write, write.needs_sync())
    }

    fn durable(&mut self) -> Result<u64, DiskError> {
        Ok(self.1)
    }

    fn flush(&mut self) -> Result<(), DiskError> {
        Ok(())
    }
}

/// A disk that discards all writes.
struct NullDisk;

impl RaftDisk for NullDisk {
    fn submit(&mut self, _: u64, _: DiskWrite) -> Result<(), DiskError> {
        Ok(())
    }

    fn durable(&mut self) -> Result<u64, DiskError> {
        Ok(u64::MAX)
    }

    fn flush(&mut self) -> Result<(), DiskError> {
        Ok(())
    }
}

fn settings(voters: &[NodeId]) -> CoreSettings {
    let raft = RaftSettings {
        me: ME,
        initial_config: Some(GroupConfig::new(voters.to_vec(), Vec::new())),
        snapshot_after: 50,
        seed: 1,
    };
    CoreSettings {
        raft,
        incarnation: Incarnation(1),
        session_ttl: Duration::from_secs(3),
        replace_after: Duration::from_secs(60),
        http: "127.0.0.1:8080".to_owned(),
        key: None,
        bootstrap_command: None,
        last_proposal_number: Default::default(),
        restarts: 0,
    }
}

/// Node 1 of three voters, driven without threads, a clock or a disk.
pub struct FuzzedMember {
    core: ConsensusCore<NullDisk>,
    assembler: MessageAssembler,
    now: Instant,
}

impl FuzzedMember {
    pub fn new() -> FuzzResult<Self> {
        let settings = settings(&[ME, PEER, NodeId(3)]);
        let core = ConsensusCore::open(&settings, NullDisk, LoadedLog::default())?;
        let mut member = Self { core, assembler: MessageAssembler::default(), now: Instant::now() };
        for peer in [PEER, NodeId(3)] {
            member.core.on_message(peer, ConsensusMessage::JoinResponse(JoinVerdict::Accepted));
        }
        member.flush(true)?;
        Ok(member)
    }

    /// Creates a member that has been elected leader by its simulated peers.
    pub fn elected() -> FuzzResult<Self> {
        let mut member = Self::new()?;
        for _ in 0..100 {
            member.tick()?;
            if member.core.raft().is_established_leader() {
                break;
            }
        }
        Ok(member)
    }

    pub fn is_leader(&self) -> bool {
        self.core.raft().is_leader()
    }

    pub fn term(&self) -> u64 {
        self.core.raft().term()
    }

    pub fn last_index(&self) -> u64 {
        self.core.raft().log().last()
    }

    /// Handles a message from [`PEER`] as the network would deliver it. Fails if the message is
    /// malformed or causes a fatal error.
    pub fn receive(&mut self, head: &[u8], body: Bytes) -> FuzzResult<()> {
        match decode("consensus message", head)? {
            ConsensusMessage::Raft(part) => {
                let assembled = self.assembler.push(1, part, body)?;
                assembled.map_or(Ok(()), |bytes| self.receive_raft(&bytes))
            }
            other => {
                self.core.on_message(PEER, other);
                self.flush(false)
            }
        }
    }

    /// Handles an encoded Raft message from [`PEER`].
    pub fn receive_raft(&mut self, bytes: &[u8]) -> FuzzResult<()> {
        let message = message_checks::parse(PEER, ME, bytes)?;
        self.core.on_raft_message(message)?;
        self.flush(false)
    }

    /// Advances the clock by one tick. The simulated peers respond to the resulting messages.
    pub fn tick(&mut self) -> FuzzResult<()> {
        self.now += TICK;
        let mut sent = Vec::new();
        self.core.tick(self.now, &mut |effect| sent.push(effect));
        self.respond_to(sent)?;
        self.flush(true)
    }

    fn flush(&mut self, peers_respond: bool) -> FuzzResult<()> {
        let mut sent = Vec::new();
        self.core.flush(self.now, &mut |effect| sent.push(effect))?;
        if peers_respond { self.respond_to(sent) } else { Ok(()) }
    }

    fn respond_to(&mut self, sent: Vec<CoreEffect>) -> FuzzResult<()> {
        let responses: Vec<RaftMessage> = sent
            .into_iter()
            .filter_map(|effect| match effect {
                CoreEffect::Raft(message) => answer(&message),
                _ => None,
            })
            .collect();
        if responses.is_empty() {
            return Ok(());
        }
        for message in responses {
            self.core.on_raft_message(message)?;
        }
        self.flush(true)
    }
}

/// The response that a healthy peer would send.
fn answer(message: &RaftMessage) -> Option<RaftMessage> {
    let mut response = RaftMessage::default();
    (response.from, response.to, response.term) = (message.to, message.from, message.term);
    let kind = match message.get_msg_type() {
        MessageType::MsgRequestPreVote => MessageType::MsgRequestPreVoteResponse,
        MessageType::MsgRequestVote => MessageType::MsgRequestVoteResponse,
        MessageType::MsgAppend => {
            response.index = message.entries.last().map_or(message.index, |entry| entry.index);
            MessageType::MsgAppendResponse
        }
        MessageType::MsgHeartbeat => {
            response.context = message.context.clone();
            MessageType::MsgHeartbeatResponse
        }
        _ => return None,
    };
    response.set_msg_type(kind);
    Some(response)
}

pub fn encode_raft_message(message: &RaftMessage) -> Vec<u8> {
    message.write_to_bytes().expect("Raft messages have no required fields")
}
