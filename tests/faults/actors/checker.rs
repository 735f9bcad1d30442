//! Decides whether the replies of one actor can have come from a single sequence of turns.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

/// A message and its reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Applied {
    pub sender: usize,
    pub number: u64,
    /// When it was first sent, and when its reply arrived.
    pub sent: Duration,
    pub replied: Duration,
    pub generation: u64,
    /// The number of messages that this generation had handled, including this one.
    pub position: u64,
    /// The number of the sender's previous message, according to the actor.
    pub previous: u64,
    /// A variable that each turn changes at random.
    pub hash_before: u64,
    pub hash_after: u64,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Violation {
    /// The second turn did not start from the memory that the first left: there were two
    /// activations, or a reply left before its commit.
    Fork(Box<[Applied; 2]>),
    /// The first message was sent after the second had its reply, but was handled before it.
    Stale(Box<[Applied; 2]>),
    /// The message applied twice, or out of its sender's order.
    Order(Applied),
    /// A durable actor's turns do not match its replies, or it restarted empty.
    Count { replies: u64, handled: u64, generations: usize },
}

/// A volatile actor may restart empty, and handle messages whose replies are lost.
pub fn check_volatile(mut history: Vec<Applied>) -> Result<(), Violation> {
    history.sort_by_key(|it| (it.generation, it.position));
    for (&first, &second) in history.iter().zip(history.iter().skip(1)) {
        let is_torn =
            second.position == first.position + 1 && second.hash_before != first.hash_after;
        if first.generation == second.generation && (first.position == second.position || is_torn) {
            return Err(Violation::Fork([first, second].into()));
        }
    }
    let (mut numbers, mut last_sent) = (HashMap::new(), None::<Applied>);
    for message in history {
        let earlier = numbers.insert(message.sender, message.number).unwrap_or(0);
        if message.previous.max(earlier) >= message.number {
            return Err(Violation::Order(message));
        }
        match last_sent {
            Some(last) if last.sent > message.replied => {
                return Err(Violation::Stale([last, message].into()));
            }
            Some(last) if last.sent > message.sent => {}
            _ => last_sent = Some(message),
        }
    }
    Ok(())
}

/// A durable actor's memory also has exactly the changes of the messages that got replies.
pub fn check_durable(history: Vec<Applied>, handled: u64) -> Result<(), Violation> {
    let generations = history.iter().map(|it| it.generation).collect::<HashSet<_>>().len();
    let (replies, last) = (history.len() as u64, history.iter().map(|it| it.position).max());
    check_volatile(history)?;
    match replies == handled && last == Some(handled) && generations == 1 {
        true => Ok(()),
        false => Err(Violation::Count { replies, handled, generations }),
    }
}

#[test]
fn planted_violations_are_detected() {
    let message = |number| Applied {
        sender: 0,
        number,
        sent: Duration::from_secs(2 * number),
        replied: Duration::from_secs(2 * number + 1),
        generation: 1,
        position: number,
        previous: number - 1,
        hash_before: number - 1,
        hash_after: number,
    };
    let with_third = |third| check_durable(vec![message(1), message(2), third], 3);
    let third = message(3);
    assert_eq!(with_third(third), Ok(()));
    for fork in [Applied { position: 2, ..third }, Applied { hash_before: 9, ..third }] {
        assert!(matches!(with_third(fork), Err(Violation::Fork(_))));
    }
    for disorder in [Applied { previous: 3, ..third }, Applied { number: 1, previous: 0, ..third }]
    {
        assert_eq!(with_third(disorder), Err(Violation::Order(disorder)));
    }
    let early = Applied { sent: Duration::ZERO, replied: Duration::ZERO, ..third };
    assert!(matches!(with_third(early), Err(Violation::Stale(_))));
    for lost in [Applied { position: 4, ..third }, Applied { generation: 2, position: 1, ..third }]
    {
        assert!(matches!(with_third(lost), Err(Violation::Count { .. })));
        assert_eq!(check_volatile(vec![message(1), message(2), lost]), Ok(()));
    }
}
