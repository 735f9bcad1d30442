//! Rendezvous (highest random weight) hashing. Every node computes the same placement from the same
//! membership, so no location table is needed, and removing a node moves only the data that it
//! stored.

use std::cmp::Reverse;

use faasm_types::id::{CallId, NodeId};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

const MAX_KEY_BYTES: usize = 32;

/// The weight of a node for a key. Changing this function would relocate the data of existing
/// clusters.
pub fn weight<const LEN: usize>(key: &[u8; LEN], node: NodeId) -> u64 {
    const { assert!(LEN <= MAX_KEY_BYTES) };
    let mut text = [0; MAX_KEY_BYTES + 8];
    text[..LEN].copy_from_slice(key);
    text[LEN..LEN + 8].copy_from_slice(&node.0.to_le_bytes());
    xxh3_64(&text[..LEN + 8])
}

/// The weight of a node for storing a call's record. All versions must agree on it.
pub fn call_weight(call: CallId, node: NodeId) -> u64 {
    xxh3_64_with_seed(&call.0.to_le_bytes(), node.0)
}

/// Sorts nodes by descending weight and removes duplicates.
pub fn ranked(
    nodes: impl IntoIterator<Item = NodeId>,
    weight: impl Fn(NodeId) -> u64,
) -> Vec<NodeId> {
    let mut ranked: Vec<_> = nodes.into_iter().map(|node| (Reverse(weight(node)), node)).collect();
    ranked.sort_unstable();
    ranked.dedup();
    ranked.into_iter().map(|(_, node)| node).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The placement of data in existing clusters depends on these values.
    #[test]
    fn weights_are_those_of_every_release() {
        let blob = |node| weight(&[7; 32], NodeId(node));
        assert_eq!([blob(1), blob(9)], [0x4616_e58a_06d0_13e3, 0x7500_42ee_da91_07f8]);
        let shard = |id: u16, node| weight(&id.to_le_bytes(), NodeId(node));
        assert_eq!([shard(5, 1), shard(127, 3)], [0x5a7d_5e1b_eaee_678e, 0x6203_12bb_564c_67a3]);
        let call = |node| call_weight(CallId(77), NodeId(node));
        assert_eq!([call(1), call(2)], [0xf96d_4a56_c58b_7a00, 0x5714_1ef5_538e_2b54]);
    }

    #[test]
    fn the_order_of_nodes_is_that_of_every_release() {
        let order = |weight: &dyn Fn(NodeId) -> u64| {
            let nodes = [5, 4, 3, 2, 1, 3].map(NodeId);
            ranked(nodes, weight).iter().map(|node| node.0).collect::<Vec<_>>()
        };
        let calls = [1, 2, 3].map(|call| order(&|node| call_weight(CallId(call), node)));
        assert_eq!(calls, [[3, 1, 2, 5, 4], [5, 1, 2, 3, 4], [3, 1, 4, 5, 2]]);
        let blobs = [1, 2, 3].map(|byte| order(&|node| weight(&[byte; 32], node)));
        assert_eq!(blobs, [[5, 2, 1, 4, 3], [3, 4, 2, 5, 1], [3, 4, 1, 5, 2]]);
    }
}
