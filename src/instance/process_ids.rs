//! Process ids that are unique in the cluster without coordination: each node uses the numbers with
//! its own remainder, in a cycle of about a million.

use std::collections::HashSet;
use std::sync::LazyLock;

use faasm_types::id::NodeId;
use parking_lot::Mutex;

/// Four times the largest cluster, because node ids are not reused. It is prime, so that the low
/// bits of a node's ids take all values.
const NODE_MODULUS: u32 = 1_021;
/// Ids are below 2^30, which leaves the rest of `pid_t` to the SDK.
const MAX_SERIAL: u32 = (1 << 30) / NODE_MODULUS - 1;
/// A node starts at a random id within Linux's range, because programs use ids as seeds.
const MAX_FIRST_SERIAL: u32 = (1 << 22) / NODE_MODULUS / 2;

static SERIALS: LazyLock<Mutex<Serials>> = LazyLock::new(|| {
    Mutex::new(Serials { last: rand::random_range(0..MAX_FIRST_SERIAL), in_use: HashSet::new() })
});

struct Serials {
    last: u32,
    /// At most one for each instance, and thus far fewer than [`MAX_SERIAL`].
    in_use: HashSet<u32>,
}

impl Serials {
    fn allocate(&mut self) -> u32 {
        loop {
            self.last = self.last % MAX_SERIAL + 1;
            if self.in_use.insert(self.last) {
                return self.last;
            }
        }
    }
}

/// An id that is reserved until it is dropped.
pub struct ProcessId {
    id: u32,
    is_reserved: bool,
}

impl ProcessId {
    pub fn allocate(node: NodeId) -> Self {
        let remainder = (node.0 % u64::from(NODE_MODULUS)) as u32;
        Self { id: SERIALS.lock().allocate() * NODE_MODULUS + remainder, is_reserved: true }
    }

    /// The id of a rank that continues from a checkpoint. Its first node no longer reserves it.
    pub fn restored(id: u32) -> Self {
        Self { id, is_reserved: false }
    }

    pub fn get(&self) -> u32 {
        self.id
    }
}

impl Drop for ProcessId {
    fn drop(&mut self) {
        if self.is_reserved {
            SERIALS.lock().in_use.remove(&(self.id / NODE_MODULUS));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cycle_skips_zero_and_the_ids_of_running_calls() {
        let mut serials = Serials { last: MAX_SERIAL - 1, in_use: HashSet::from([1, 3]) };
        assert_eq!([(); 3].map(|()| serials.allocate()), [MAX_SERIAL, 2, 4]);
    }

    #[test]
    fn an_id_identifies_its_node_and_is_released() {
        let id = ProcessId::allocate(NodeId(7)).get();
        assert_eq!(id % NODE_MODULUS, 7);
        assert!(!SERIALS.lock().in_use.contains(&(id / NODE_MODULUS)));
    }
}
