//! Records and checks the increments and appends of the guest `alice/ledger`. Each suite decides
//! which nodes its writers use.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};

/// The size of an element of a list, in bytes.
const ELEMENT_SIZE: usize = 16;
/// The width of the sequence number in an element.
const DIGITS: usize = 8;

/// The number of operations that the guest reports as complete.
pub fn completed(reply: &str) -> u64 {
    reply.split(' ').nth(1).and_then(|number| number.parse().ok()).unwrap_or(0)
}

/// The increments of one counter, by all writers.
#[derive(Debug, Default)]
pub struct Increments {
    acknowledged: AtomicU64,
    indeterminate: AtomicU64,
}

impl Increments {
    /// Records the reply, if there was one, to a call that attempted this many increments.
    pub fn record(&self, attempted: u64, reply: Option<&str>) {
        let indeterminate = match reply.map(completed) {
            Some(done) => {
                self.acknowledged.fetch_add(done, Ordering::SeqCst);
                // The failed operation may have taken effect.
                u64::from(done < attempted)
            }
            None => attempted,
        };
        self.indeterminate.fetch_add(indeterminate, Ordering::SeqCst);
    }

    /// Checks the counter after the writers have stopped. Returns the acknowledged increments.
    pub fn check(&self, value: u64) -> u64 {
        let counted = self.acknowledged.load(Ordering::SeqCst);
        let indeterminate = self.indeterminate.load(Ordering::SeqCst);
        assert!(
            (counted..=counted + indeterminate).contains(&value),
            "the counter is {value}: {counted} were acknowledged, {indeterminate} are indeterminate"
        );
        println!("{counted} counted, {indeterminate} indeterminate");
        counted
    }
}

/// For each writer of a list, the sequence numbers of its acknowledged elements, in order.
pub type Appends = BTreeMap<usize, Vec<u64>>;

/// An element of a list, which is stored as `cWRITER-TURN` and padded with zeros.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Element {
    pub writer: usize,
    pub turn: u64,
}

impl Element {
    fn parse(bytes: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(bytes).ok()?.trim_end_matches('\0');
        let (writer, turn) = text.strip_prefix('c')?.split_once('-')?;
        if bytes.len() != ELEMENT_SIZE || turn.len() != DIGITS {
            return None;
        }
        Some(Self { writer: writer.parse().ok()?, turn: turn.parse().ok()? })
    }
}

/// Checks that all elements of `list` are intact and distinct, and that the acknowledged ones are
/// present and in order. Returns the elements. `name` identifies the list in a failure.
pub fn check_list(name: &str, list: &[u8], acknowledged: &Appends) -> Vec<Element> {
    let mut elements = Vec::new();
    let mut positions = HashMap::with_capacity(list.len() / ELEMENT_SIZE);
    for (position, bytes) in list.chunks(ELEMENT_SIZE).enumerate() {
        let element = Element::parse(bytes)
            .unwrap_or_else(|| panic!("{name}: element {position} is corrupt: {bytes:?}"));
        let before = positions.insert(element, position);
        assert_eq!(before, None, "{name}: {element:?} is duplicated at {position}");
        elements.push(element);
    }
    for (&writer, turns) in acknowledged {
        let position = |turn: &u64| positions.get(&Element { writer, turn: *turn });
        let lost: Vec<&u64> = turns.iter().filter(|turn| position(turn).is_none()).collect();
        assert!(lost.is_empty(), "{name}: c{writer} lost {lost:?}");
        let is_ordered = turns.iter().map(position).is_sorted();
        assert!(is_ordered, "{name}: the elements of c{writer} are out of order");
    }
    elements
}
