//! Tracks asynchronous log writes. Messages that depend on a write, and the notification to raft-rs
//! that a `Ready` is persisted, are held until the write is durable. The member keeps running in
//! the meantime.
//!
//! Each write that needs a sync gets the next sequence number. The predicates reflect the disk's
//! progress as of the last poll.

use std::collections::VecDeque;

use raft::eraftpb::{Message as RaftMessage, MessageType};

use super::log::{DiskError, DiskWrite, RaftDisk};

/// While more bytes than this are waiting for the disk, no entries are accepted.
const MAX_WAITING: usize = 64 << 20;
/// A member stops participating after this many ticks without disk progress, so that a leader that
/// cannot write is replaced.
const STUCK_TICKS: u32 = 100;

pub struct RaftLogWriter<D> {
    disk: D,
    /// The sequence number of the last write that needs a sync.
    mark: u64,
    durable: u64,
    /// The sequence number of the last snapshot write.
    snapshot: u64,
    /// The number of the last `Ready` that installed a snapshot, until it is durable.
    reset: Option<u64>,
    /// The sequence number and size of each write that is not durable yet.
    waiting: VecDeque<(u64, usize)>,
    bytes: usize,
    /// For each unpersisted `Ready`, the sequence number that it waits for and its own number.
    steps: VecDeque<(u64, u64)>,
    held: VecDeque<(u64, RaftMessage)>,
    /// Ticks since the disk was last idle or made progress.
    behind: u32,
    /// The value of `ticks_without_progress` when the disk last made progress.
    took: u32,
}

impl<D: RaftDisk> RaftLogWriter<D> {
    pub fn new(disk: D) -> Self {
        Self {
            disk,
            mark: 0,
            durable: 0,
            snapshot: 0,
            reset: None,
            waiting: VecDeque::new(),
            bytes: 0,
            steps: VecDeque::new(),
            held: VecDeque::new(),
            behind: 0,
            took: 0,
        }
    }

    /// Whether all writes that need a sync are durable.
    pub fn is_idle(&self) -> bool {
        self.durable >= self.mark
    }

    pub fn has_snapshot(&self) -> bool {
        self.durable >= self.snapshot
    }

    /// Whether a snapshot from the leader is still waiting to become durable.
    pub fn is_reset(&self) -> bool {
        self.reset.is_some()
    }

    /// Whether the write backlog is too large to accept more entries.
    pub fn is_full(&self) -> bool {
        self.bytes > MAX_WAITING
    }

    /// Whether the disk has made no progress for [`STUCK_TICKS`].
    pub fn is_stuck(&self) -> bool {
        self.behind >= STUCK_TICKS
    }

    pub fn took(&self) -> usize {
        self.took as usize
    }

    pub fn tick(&mut self) {
        self.behind = if self.is_idle() { 0 } else { self.behind.saturating_add(1) };
    }

    /// Submits a write without waiting for it.
    pub fn write(&mut self, write: DiskWrite) -> Result<(), DiskError> {
        if write.syncs() {
            self.mark += 1;
            self.bytes += write.bytes();
            self.waiting.push_back((self.mark, write.bytes()));
        }
        if matches!(write, DiskWrite::Reset { .. } | DiskWrite::Compact { .. }) {
            self.snapshot = self.mark;
        }
        self.disk.submit(self.mark, write)?;
        self.look()
    }

    /// Submits a write and blocks until it is durable.
    pub fn write_through(&mut self, write: DiskWrite) -> Result<(), DiskError> {
        self.write(write)?;
        self.disk.settle()?;
        self.look()
    }

    fn look(&mut self) -> Result<(), DiskError> {
        let durable = self.disk.durable()?;
        if durable > self.durable {
            self.durable = durable;
            self.took = std::mem::take(&mut self.behind);
        }
        while let Some((_, bytes)) = self.waiting.pop_front_if(|(mark, _)| *mark <= durable) {
            self.bytes -= bytes;
        }
        Ok(())
    }

    /// Sends a message once all earlier writes are durable, or immediately if it does not depend on
    /// them.
    pub fn send(&mut self, message: RaftMessage, send: &mut dyn FnMut(RaftMessage)) {
        if self.is_idle() || is_free(&message) {
            send(message);
        } else {
            self.held.push_back((self.mark, message));
        }
    }

    /// Records that all writes of `Ready` number `number` have been submitted.
    pub fn stepped(&mut self, number: u64, reset: bool) {
        debug_assert!(
            self.steps.back().is_none_or(|(_, last)| *last < number),
            "`Ready` numbers must increase"
        );
        self.steps.push_back((self.mark, number));
        self.reset = if reset { Some(number) } else { self.reset };
    }

    /// Polls the disk, sends the messages that were waiting for it, and returns the number of the
    /// last `Ready` that has become durable.
    pub fn done(&mut self, send: &mut dyn FnMut(RaftMessage)) -> Result<Option<u64>, DiskError> {
        self.look()?;
        let durable = self.durable;
        while let Some((_, message)) = self.held.pop_front_if(|(mark, _)| *mark <= durable) {
            send(message);
        }
        let mut last = None;
        while let Some((_, number)) = self.steps.pop_front_if(|(mark, _)| *mark <= durable) {
            last = Some(number);
        }
        self.reset = self.reset.filter(|reset| last < Some(*reset));
        Ok(last)
    }
}

/// Whether a message is safe to send before earlier writes are durable. A heartbeat response states
/// only that its sender knows no later term. Even if a crash lost the current term, the sender
/// could not have voted for another leader before it responded.
fn is_free(message: &RaftMessage) -> bool {
    matches!(message.get_msg_type(), MessageType::MsgHeartbeatResponse | MessageType::MsgReadIndex)
}
