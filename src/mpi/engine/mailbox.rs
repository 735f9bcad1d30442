//! A rank's inbox with [rings](MessageRing) in front of it, into which local senders write short
//! messages without locking the inbox.
//!
//! Locking the inbox first drains the rings into it, which keeps messages in order. The rings are
//! *open* only while their rank is certain to check them: when it has no posted receive, or while
//! it busy-polls. No message is stranded when they close: a sender rechecks the flag after writing,
//! and the closing thread drains the rings after setting it, each behind a fence. At least one of
//! the two therefore moves the message.

use std::ops::{Deref, DerefMut};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering, fence};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use super::MatchPattern;
use super::inbox::{MessageBody, RankInbox, UnexpectedMessage};
use super::message_ring::{CachePadded, MAX_SHORT_MESSAGE, MessageRing, RING_CELLS, ShortMessage};

/// The number of rings per rank, which senders share by world rank. Every lock of the inbox checks
/// all of them.
const RING_COUNT: usize = 4;

#[derive(Debug, Default)]
pub struct RankMailbox {
    inbox: Mutex<RankInbox>,
    is_polling: AtomicBool,
    /// Whether the inbox has any receive or message.
    occupied: AtomicBool,
    /// How many times the inbox has been unlocked.
    lock_count: AtomicU64,
    /// The number of blocked probes, which need to be woken for each message.
    pub blocked_probes: AtomicUsize,
    /// Wakes the blocked probes.
    pub arrived: Notify,
    front: CachePadded<MailboxFront>,
}

/// The fields that senders read. They rarely change, and have their own cache lines.
#[derive(Debug, Default)]
struct MailboxFront {
    closed: AtomicBool,
    rings: [OnceLock<Box<MessageRing>>; RING_COUNT],
}

/// The lock guard of an inbox. Dropping it opens or closes the rings.
pub struct LockedInbox<'a> {
    mailbox: &'a RankMailbox,
    inbox: MutexGuard<'a, RankInbox>,
}

impl RankMailbox {
    /// Locks the inbox and drains the rings into it.
    pub fn lock(&self) -> LockedInbox<'_> {
        let mut locked = LockedInbox { mailbox: self, inbox: self.inbox.lock() };
        locked.drain_rings();
        locked
    }

    /// Writes a message into a ring. Returns `false` if the ring is closed or full.
    pub fn put(&self, message: &ShortMessage) -> bool {
        let MailboxFront { closed, rings } = &self.front.0;
        let ring = &rings[message.from as usize % RING_COUNT];
        if closed.load(Ordering::Relaxed) || !ring.get_or_init(Box::default).put(message) {
            return false;
        }
        fence(Ordering::SeqCst);
        if closed.load(Ordering::Relaxed) {
            drop(self.lock());
        }
        true
    }

    /// Takes a matching message directly from a ring. This requires an empty inbox, so that it
    /// overtakes neither a message nor a receive.
    pub fn take_direct(&self, pattern: &MatchPattern, capacity: usize) -> Option<ShortMessage> {
        let inbox = self.inbox.lock();
        let mut rings = self.rings().filter(|_| inbox.is_empty());
        rings.find_map(|ring| {
            ring.take_if(|envelope, len| len <= capacity && pattern.matches(envelope))
        })
    }

    /// Whether there is no message and no posted receive.
    pub fn is_empty(&self) -> bool {
        !self.occupied.load(Ordering::Relaxed) && !self.rings().any(MessageRing::has_message)
    }

    /// Returns a counter that changes whenever the inbox may have changed.
    pub fn lock_count(&self) -> u64 {
        self.lock_count.load(Ordering::Relaxed)
    }

    /// Marks the rank as busy-polling. The rings open when the inbox is next unlocked.
    pub fn prepare_polling(&self) {
        self.is_polling.store(true, Ordering::Relaxed);
    }

    /// Marks whether the rank is busy-polling, and opens or closes the rings at once.
    pub fn set_polling(&self, is_polling: bool) {
        self.is_polling.store(is_polling, Ordering::Relaxed);
        drop(self.lock());
    }

    /// Moves any messages from the rings to the inbox.
    pub fn poll_rings(&self) {
        if self.rings().any(MessageRing::has_message) {
            drop(self.lock());
        }
    }

    /// Wakes the blocked probes, so that they check again.
    pub fn wake_probes(&self) {
        if self.blocked_probes.load(Ordering::Acquire) > 0 {
            self.arrived.notify_waiters();
        }
    }

    fn rings(&self) -> impl Iterator<Item = &MessageRing> {
        self.front.0.rings.iter().filter_map(|ring| ring.get().map(|ring| &**ring))
    }
}

impl LockedInbox<'_> {
    fn drain_rings(&mut self) {
        for ring in self.mailbox.rings() {
            // Take at most one ring's worth, because a sender may refill it as fast as it drains.
            for short in (0..RING_CELLS).map_while(|_| ring.take_if(|_, _| true)) {
                let ShortMessage { envelope, from, .. } = short;
                let body = MessageBody::Host(Bytes::copy_from_slice(short.bytes()));
                let message = UnexpectedMessage::local(envelope, from, body);
                match self.inbox.match_posted(&envelope) {
                    Some(posted) => drop(super::world::complete_receive(&posted, &message)),
                    None => {
                        // The rings close when the inbox is full, which bounds the overshoot.
                        self.inbox.enqueue_admitted(message);
                        self.mailbox.wake_probes();
                    }
                }
            }
        }
    }
}

impl Deref for LockedInbox<'_> {
    type Target = RankInbox;

    fn deref(&self) -> &RankInbox {
        &self.inbox
    }
}

impl DerefMut for LockedInbox<'_> {
    fn deref_mut(&mut self) -> &mut RankInbox {
        &mut self.inbox
    }
}

impl Drop for LockedInbox<'_> {
    fn drop(&mut self) {
        let mailbox = self.mailbox;
        let will_be_checked =
            self.inbox.has_no_posted() || mailbox.is_polling.load(Ordering::Relaxed);
        let should_close = !(will_be_checked
            && mailbox.blocked_probes.load(Ordering::Acquire) == 0
            && self.inbox.can_buffer(MAX_SHORT_MESSAGE as u64)
            && self.inbox.has_capacity());
        let closed = &mailbox.front.0.closed;
        if closed.load(Ordering::Relaxed) != should_close {
            closed.store(should_close, Ordering::Relaxed);
            if should_close {
                fence(Ordering::SeqCst);
                self.drain_rings();
            }
        }
        mailbox.occupied.store(!self.inbox.is_empty(), Ordering::Relaxed);
        mailbox.lock_count.store(mailbox.lock_count() + 1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::inbox::PostedReceive;
    use super::super::{Envelope, RankRequest, ReceiveTarget};
    use super::*;

    const PATTERN: MatchPattern =
        MatchPattern { context: 2, source: None, world_source: None, tag: None };

    fn put(mailbox: &RankMailbox, tag: i32) -> bool {
        let envelope = Envelope { context: 2, source: 1, tag };
        mailbox.put(&ShortMessage::new(1, envelope, 8, |_| true).unwrap())
    }

    fn post(mailbox: &RankMailbox) -> Arc<RankRequest> {
        post_to(&mut mailbox.lock())
    }

    fn post_to(inbox: &mut RankInbox) -> Arc<RankRequest> {
        let request = RankRequest::pending();
        let posted = PostedReceive {
            pattern: PATTERN,
            target: ReceiveTarget::Host(8),
            request: request.clone(),
        };
        inbox.post(posted).unwrap();
        request
    }

    #[test]
    fn locking_drains_the_rings_in_order() {
        let mailbox = RankMailbox::default();
        assert!((0..5).all(|tag| put(&mailbox, tag)));
        let tags: Vec<i32> = std::iter::from_fn(|| mailbox.lock().match_unexpected(&PATTERN))
            .map(|message| message.envelope.tag)
            .collect();
        assert_eq!(tags, [0, 1, 2, 3, 4]);
    }

    #[test]
    fn a_message_is_taken_from_its_ring_only_when_nothing_is_before_it() {
        let mailbox = RankMailbox::default();
        let direct = |tag| mailbox.take_direct(&MatchPattern { tag, ..PATTERN }, MAX_SHORT_MESSAGE);
        assert!(mailbox.is_empty() && put(&mailbox, 1) && put(&mailbox, 2) && !mailbox.is_empty());
        assert_eq!(direct(Some(2)), None);
        assert_eq!(direct(None).map(|message| message.envelope.tag), Some(1));
        mailbox.poll_rings();
        assert!(put(&mailbox, 3) && direct(None).is_none(), "it overtook a message");
        while mailbox.lock().match_unexpected(&PATTERN).is_some() {}
        mailbox.prepare_polling();
        post(&mailbox);
        assert!(put(&mailbox, 4) && direct(None).is_none(), "it overtook a receive");
    }

    #[test]
    fn no_message_is_stranded_when_a_ring_closes_concurrently() {
        const TIMES: i32 = 2_000;
        let mailbox = RankMailbox::default();
        let received = AtomicUsize::new(0);
        std::thread::scope(|threads| {
            threads.spawn(|| {
                for tag in 0..TIMES {
                    while received.load(Ordering::Acquire) < tag as usize {
                        std::thread::yield_now();
                    }
                    while !put(&mailbox, tag) {
                        let envelope = Envelope { context: 2, source: 1, tag };
                        if let Some(posted) = mailbox.lock().match_posted(&envelope) {
                            posted.request.fail(0);
                            break;
                        }
                    }
                }
            });
            for _ in 0..TIMES {
                let mut inbox = mailbox.lock();
                if inbox.match_unexpected(&PATTERN).is_none() {
                    let request = post_to(&mut inbox);
                    drop(inbox);
                    let start = std::time::Instant::now();
                    while !request.is_done() {
                        assert!(start.elapsed().as_secs() < 60, "a message was left behind");
                        std::thread::yield_now();
                    }
                }
                received.fetch_add(1, Ordering::Release);
            }
        });
    }

    #[test]
    fn a_posted_receive_closes_the_rings_unless_its_rank_polls() {
        let mailbox = RankMailbox::default();
        let request = post(&mailbox);
        assert!(!put(&mailbox, 1), "no rank would check the ring");
        mailbox.set_polling(true);
        assert!(put(&mailbox, 1) && !request.is_done());
        mailbox.poll_rings();
        assert_eq!(request.status().map(|status| (status.tag, status.bytes)), Some((1, 8)));
        let request = post(&mailbox);
        assert!(put(&mailbox, 2));
        mailbox.set_polling(false);
        assert!(request.is_done(), "a message was left in the ring when polling stopped");
        post(&mailbox);
        assert!(!put(&mailbox, 3));
    }

    #[test]
    fn a_blocked_probe_closes_the_rings() {
        let mailbox = RankMailbox::default();
        mailbox.blocked_probes.store(1, Ordering::Release);
        drop(mailbox.lock());
        assert!(!put(&mailbox, 1));
    }
}
