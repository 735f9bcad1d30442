//! Empty objects in a cluster's bucket directory, with which a cluster detects that another one has
//! the same id. Neither may then delete anything, because each takes the other's blobs for garbage.

use std::collections::BTreeSet;
use std::fmt;

use faasm_types::id::NodeId;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum BucketMarker {
    /// A node has run with the Raft log that has this random id. Within one cluster, a node keeps
    /// its log for life, so a second id reveals a cluster that was created from a copied
    /// configuration.
    Member(NodeId, u64),
    /// A node was removed. A cluster in which it is still a member is a lost majority that has
    /// returned after a recovery.
    Removed(NodeId),
}

impl BucketMarker {
    /// The inverse of `to_string`.
    pub(super) fn parse(name: &str) -> Option<Self> {
        let (node, rest) = name.split_once('-')?;
        let marker = match rest {
            "removed" => Self::Removed(node.parse().ok()?),
            _ => Self::Member(node.parse().ok()?, u64::from_str_radix(rest, 16).ok()?),
        };
        (marker.to_string() == name).then_some(marker)
    }

    /// Returns a marker that cannot be from the same cluster as the rest.
    pub fn find_conflict(markers: &[Self], is_member: impl Fn(NodeId) -> bool) -> Option<Self> {
        let mut seen = BTreeSet::new();
        markers.iter().copied().find(|marker| match *marker {
            Self::Member(node, _) => !seen.insert(node),
            Self::Removed(node) => is_member(node),
        })
    }
}

impl fmt::Display for BucketMarker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Member(node, log_id) => write!(f, "{node}-{log_id:016x}"),
            Self::Removed(node) => write!(f, "{node}-removed"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::BucketMarker::{Member, Removed};
    use super::*;

    const N1: NodeId = NodeId(1);
    const N2: NodeId = NodeId(2);

    #[test]
    fn only_the_names_of_markers_are_parsed() {
        for marker in [Member(N1, 7), Removed(N2)] {
            assert_eq!(BucketMarker::parse(&marker.to_string()), Some(marker));
        }
        for name in ["n1", "n1-7", "2026-12", "n1-monday"] {
            assert_eq!(BucketMarker::parse(name), None, "{name}");
        }
    }

    #[test]
    fn a_second_log_of_a_node_and_a_removed_member_are_conflicts() {
        let conflict = |markers: &[_]| BucketMarker::find_conflict(markers, |node| node == N1);
        assert_eq!(conflict(&[Member(N1, 7), Member(N2, 8), Removed(N2)]), None);
        assert_eq!(conflict(&[Member(N2, 8), Member(N2, 9)]), Some(Member(N2, 9)));
        assert_eq!(conflict(&[Member(N1, 7), Removed(N1)]), Some(Removed(N1)));
    }
}
