//! A rank's inbox with [rings](MessageRing) in front of it, into which others write short messages
//! without taking the inbox's lock.
//!
//! Whoever locks the inbox moves the messages of the rings into it first, so they stay in their
//! order. The rings are *open* while their rank will look at them by itself: when no receive is
//! posted, or while the rank spins. A sender writes and then sees whether they are still open; who
//! shuts them looks into them afterwards. So one of the two moves the message.

use std::ops::{Deref, DerefMut};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering, fence};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use super::MatchPattern;
use super::inbox::{MessageBody, RankInbox, UnexpectedMessage};
use super::message_ring::{CELLS, MOST, MessageRing, OwnLines, ShortMessage};

/// Rings of a rank; its senders share them by their numbers. Each lock looks at all.
const RINGS: usize = 4;

/// An inbox and its rings.
#[derive(Debug, Default)]
pub struct RankMailbox {
    inbox: Mutex<RankInbox>,
    /// Whether its rank spins.
    spins: AtomicBool,
    /// Whether receives or messages are in the inbox.
    occupied: AtomicBool,
    /// How often the inbox was locked.
    visits: AtomicU64,
    /// Who probes, and is to be told of messages.
    pub probing: AtomicUsize,
    /// Tells them.
    pub arrived: Notify,
    front: OwnLines<MailboxFront>,
}

/// What senders read, and what seldom changes.
#[derive(Debug, Default)]
struct MailboxFront {
    shut: AtomicBool,
    rings: [OnceLock<Box<MessageRing>>; RINGS],
}

/// The inbox, locked.
pub struct LockedInbox<'a> {
    mailbox: &'a RankMailbox,
    inbox: MutexGuard<'a, RankInbox>,
}

impl RankMailbox {
    /// Locks the inbox.
    pub fn lock(&self) -> LockedInbox<'_> {
        let mut locked = LockedInbox { mailbox: self, inbox: self.inbox.lock() };
        locked.empty_rings();
        locked
    }

    /// Writes a message into a ring, if that is possible now.
    pub fn put(&self, message: &ShortMessage) -> bool {
        let MailboxFront { shut, rings } = &self.front.0;
        let ring = &rings[message.from as usize % RINGS];
        if shut.load(Ordering::Relaxed) || !ring.get_or_init(Box::default).put(message) {
            return false;
        }
        fence(Ordering::SeqCst);
        if shut.load(Ordering::Relaxed) {
            drop(self.lock());
        }
        true
    }

    /// Takes a message straight from its ring, if it fits and nothing can be before it or before its receive.
    pub fn take_direct(&self, pattern: &MatchPattern, room: usize) -> Option<ShortMessage> {
        let inbox = self.inbox.lock();
        let mut rings = self.rings().filter(|_| inbox.is_empty());
        rings.find_map(|ring| ring.take_if(|envelope, len| len <= room && pattern.takes(envelope)))
    }

    /// Whether no message is there, and no receive.
    pub fn is_empty(&self) -> bool {
        !self.occupied.load(Ordering::Relaxed) && !self.rings().any(MessageRing::has_message)
    }

    /// A number that changes when something may have happened to the inbox.
    pub fn visits(&self) -> u64 {
        self.visits.load(Ordering::Relaxed)
    }

    /// The rank will spin from the next time on that the inbox is locked.
    pub fn will_spin(&self) {
        self.spins.store(true, Ordering::Relaxed);
    }

    /// The rank begins to spin, or ends.
    pub fn set_spinning(&self, spins: bool) {
        self.spins.store(spins, Ordering::Relaxed);
        drop(self.lock());
    }

    /// Moves the messages of the rings to the inbox.
    pub fn look(&self) {
        if self.rings().any(MessageRing::has_message) {
            drop(self.lock());
        }
    }

    /// Tells who probes that something may be different.
    pub fn stir(&self) {
        if self.probing.load(Ordering::Acquire) > 0 {
            self.arrived.notify_waiters();
        }
    }

    fn rings(&self) -> impl Iterator<Item = &MessageRing> {
        self.front.0.rings.iter().filter_map(|ring| ring.get().map(|ring| &**ring))
    }
}

impl LockedInbox<'_> {
    fn empty_rings(&mut self) {
        for ring in self.mailbox.rings() {
            // Not more than it holds: a sender may fill it as fast as it is emptied.
            for short in (0..CELLS).map_while(|_| ring.take_if(|_, _| true)) {
                let ShortMessage { envelope, from, .. } = short;
                let body = MessageBody::Host(Bytes::copy_from_slice(short.bytes()));
                let message =
                    UnexpectedMessage { envelope, from, body, request: None, credit: 0, number: 0 };
                match self.inbox.match_posted(&envelope) {
                    Some(posted) => drop(super::world::complete(&posted, &message)),
                    None => {
                        // The rings are shut when the inbox is full.
                        self.inbox.keep_anyway(message);
                        self.mailbox.stir();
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
        let looked_at = self.inbox.posted_none() || mailbox.spins.load(Ordering::Relaxed);
        let shuts = !(looked_at
            && mailbox.probing.load(Ordering::Acquire) == 0
            && self.inbox.may_keep(MOST as u64)
            && self.inbox.has_room());
        let shut = &mailbox.front.0.shut;
        if shut.load(Ordering::Relaxed) != shuts {
            shut.store(shuts, Ordering::Relaxed);
            if shuts {
                fence(Ordering::SeqCst);
                self.empty_rings();
            }
        }
        mailbox.occupied.store(!self.inbox.is_empty(), Ordering::Relaxed);
        mailbox.visits.store(mailbox.visits() + 1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::inbox::PostedReceive;
    use super::super::{Envelope, RankRequest, SendTarget};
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
            target: SendTarget::Host(8),
            request: request.clone(),
        };
        inbox.post(posted).unwrap();
        request
    }

    #[test]
    fn who_locks_the_inbox_finds_what_was_laid_down_in_its_order() {
        let mailbox = RankMailbox::default();
        assert!((0..5).all(|tag| put(&mailbox, tag)));
        let tags: Vec<i32> = std::iter::from_fn(|| mailbox.lock().take(&PATTERN))
            .map(|message| message.envelope.tag)
            .collect();
        assert_eq!(tags, [0, 1, 2, 3, 4]);
    }

    #[test]
    fn a_message_is_taken_from_its_ring_only_when_nothing_is_before_it() {
        let mailbox = RankMailbox::default();
        let direct = |tag| mailbox.take_direct(&MatchPattern { tag, ..PATTERN }, MOST);
        assert!(mailbox.is_empty() && put(&mailbox, 1) && put(&mailbox, 2) && !mailbox.is_empty());
        assert_eq!(direct(Some(2)), None);
        assert_eq!(direct(None).map(|message| message.envelope.tag), Some(1));
        mailbox.look();
        assert!(put(&mailbox, 3) && direct(None).is_none(), "it overtook a message");
        while mailbox.lock().take(&PATTERN).is_some() {}
        mailbox.will_spin();
        post(&mailbox);
        assert!(put(&mailbox, 4) && direct(None).is_none(), "it overtook a receive");
    }

    #[test]
    fn no_message_stays_in_a_ring_that_is_shut_while_it_is_written() {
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
                if inbox.take(&PATTERN).is_none() {
                    let request = post_to(&mut inbox);
                    drop(inbox);
                    let begun = std::time::Instant::now();
                    while !request.is_done() {
                        assert!(begun.elapsed().as_secs() < 60, "a message was left behind");
                        std::thread::yield_now();
                    }
                }
                received.fetch_add(1, Ordering::Release);
            }
        });
    }

    #[test]
    fn nothing_is_laid_down_for_a_receive_unless_its_rank_spins() {
        let mailbox = RankMailbox::default();
        let request = post(&mailbox);
        assert!(!put(&mailbox, 1), "nobody would see it");
        mailbox.set_spinning(true);
        assert!(put(&mailbox, 1) && !request.is_done());
        mailbox.look();
        assert_eq!(request.status().map(|status| (status.tag, status.bytes)), Some((1, 8)));
        let request = post(&mailbox);
        assert!(put(&mailbox, 2));
        mailbox.set_spinning(false);
        assert!(request.is_done(), "what came before the last look is not left");
        post(&mailbox);
        assert!(!put(&mailbox, 3));
    }

    #[test]
    fn who_probes_is_told_of_each_message() {
        let mailbox = RankMailbox::default();
        mailbox.probing.store(1, Ordering::Release);
        drop(mailbox.lock());
        assert!(!put(&mailbox, 1));
    }
}
