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
const MAX_PENDING_BYTES: usize = 64 << 20;
/// A member stops participating after this many ticks without disk progress, so that a leader that
/// cannot write is replaced.
const STALL_TICKS: u32 = 100;

pub struct RaftLogWriter<D> {
    disk: D,
    /// The sequence number of the last write that needs a sync.
    last_sequence: u64,
    durable: u64,
    /// The sequence number of the last snapshot write.
    snapshot_sequence: u64,
    /// The number of the last `Ready` that installed a snapshot, until it is durable.
    installing_ready: Option<u64>,
    /// The sequence number and size of each write that is not durable yet.
    pending_writes: VecDeque<(u64, usize)>,
    pending_bytes: usize,
    /// For each unpersisted `Ready`, the sequence number that it waits for and its own number.
    pending_readies: VecDeque<(u64, u64)>,
    held_messages: VecDeque<(u64, RaftMessage)>,
    /// Ticks since the disk was last idle or made progress.
    ticks_without_progress: u32,
    /// The value of `ticks_without_progress` when the disk last made progress.
    last_latency_ticks: u32,
}

impl<D: RaftDisk> RaftLogWriter<D> {
    pub fn new(disk: D) -> Self {
        Self {
            disk,
            last_sequence: 0,
            durable: 0,
            snapshot_sequence: 0,
            installing_ready: None,
            pending_writes: VecDeque::new(),
            pending_bytes: 0,
            pending_readies: VecDeque::new(),
            held_messages: VecDeque::new(),
            ticks_without_progress: 0,
            last_latency_ticks: 0,
        }
    }

    /// Whether all writes that need a sync are durable.
    pub fn is_idle(&self) -> bool {
        self.durable >= self.last_sequence
    }

    pub fn is_snapshot_durable(&self) -> bool {
        self.durable >= self.snapshot_sequence
    }

    /// Whether a snapshot from the leader is still waiting to become durable.
    pub fn is_installing_snapshot(&self) -> bool {
        self.installing_ready.is_some()
    }

    /// Whether the write backlog is too large to accept more entries.
    pub fn is_full(&self) -> bool {
        self.pending_bytes > MAX_PENDING_BYTES
    }

    /// Whether the disk has made no progress for [`STALL_TICKS`].
    pub fn is_stalled(&self) -> bool {
        self.ticks_without_progress >= STALL_TICKS
    }

    pub fn last_latency_ticks(&self) -> usize {
        self.last_latency_ticks as usize
    }

    pub fn tick(&mut self) {
        self.ticks_without_progress =
            if self.is_idle() { 0 } else { self.ticks_without_progress.saturating_add(1) };
    }

    /// Submits a write without waiting for it.
    pub fn write(&mut self, write: DiskWrite) -> Result<(), DiskError> {
        if write.needs_sync() {
            self.last_sequence += 1;
            self.pending_bytes += write.bytes();
            self.pending_writes.push_back((self.last_sequence, write.bytes()));
        }
        if matches!(write, DiskWrite::Reset { .. } | DiskWrite::Compact { .. }) {
            self.snapshot_sequence = self.last_sequence;
        }
        self.disk.submit(self.last_sequence, write)?;
        self.poll_disk()
    }

    /// Submits a write and blocks until it is durable.
    pub fn write_through(&mut self, write: DiskWrite) -> Result<(), DiskError> {
        self.write(write)?;
        self.disk.flush()?;
        self.poll_disk()
    }

    fn poll_disk(&mut self) -> Result<(), DiskError> {
        let durable = self.disk.durable()?;
        if durable > self.durable {
            self.durable = durable;
            self.last_latency_ticks = std::mem::take(&mut self.ticks_without_progress);
        }
        while let Some((_, bytes)) =
            self.pending_writes.pop_front_if(|(sequence, _)| *sequence <= durable)
        {
            self.pending_bytes -= bytes;
        }
        Ok(())
    }

    /// Sends a message once all earlier writes are durable, or immediately if it does not depend on
    /// them.
    pub fn send(&mut self, message: RaftMessage, send: &mut dyn FnMut(RaftMessage)) {
        if self.is_idle() || can_send_before_sync(&message) {
            send(message);
        } else {
            self.held_messages.push_back((self.last_sequence, message));
        }
    }

    /// Records that all writes of `Ready` number `number` have been submitted.
    pub fn record_ready(&mut self, number: u64, installs_snapshot: bool) {
        debug_assert!(
            self.pending_readies.back().is_none_or(|(_, last)| *last < number),
            "`Ready` numbers must increase"
        );
        self.pending_readies.push_back((self.last_sequence, number));
        self.installing_ready =
            if installs_snapshot { Some(number) } else { self.installing_ready };
    }

    /// Polls the disk, sends the messages that were waiting for it, and returns the number of the
    /// last `Ready` that has become durable.
    pub fn release_durable(
        &mut self,
        send: &mut dyn FnMut(RaftMessage),
    ) -> Result<Option<u64>, DiskError> {
        self.poll_disk()?;
        let durable = self.durable;
        while let Some((_, message)) =
            self.held_messages.pop_front_if(|(sequence, _)| *sequence <= durable)
        {
            send(message);
        }
        let mut last = None;
        while let Some((_, number)) =
            self.pending_readies.pop_front_if(|(sequence, _)| *sequence <= durable)
        {
            last = Some(number);
        }
        self.installing_ready = self.installing_ready.filter(|ready| last < Some(*ready));
        Ok(last)
    }
}

/// Whether a message is safe to send before earlier writes are durable. A heartbeat response states
/// only that its sender knows no later term. Even if a crash lost the current term, the sender
/// could not have voted for another leader before it responded.
fn can_send_before_sync(message: &RaftMessage) -> bool {
    matches!(message.get_msg_type(), MessageType::MsgHeartbeatResponse | MessageType::MsgReadIndex)
}
