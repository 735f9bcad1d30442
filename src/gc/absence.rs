//! Decides which members a sweep must hear from. Pure.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use faasm_types::id::NodeId;

/// A member that has been without a session for this long is assumed to use nothing. It is several
/// times the timeout of a proposal, and long enough for a node to restart.
pub const ABSENCE_TIMEOUT: Duration = Duration::from_secs(30);

/// When each member was first seen without a session.
#[derive(Default)]
pub struct AbsentMembers(BTreeMap<NodeId, Instant>);

impl AbsentMembers {
    /// Takes each member and whether it has a session. Returns those that may be using blobs.
    pub fn observe(&mut self, members: &[(NodeId, bool)], now: Instant) -> Vec<NodeId> {
        let absent = members.iter().filter(|(_, has_session)| !has_session);
        self.0 = absent.map(|(node, _)| (*node, *self.0.get(node).unwrap_or(&now))).collect();
        let is_gone = |node: &NodeId| self.0.get(node).is_some_and(|t| now >= *t + ABSENCE_TIMEOUT);
        members.iter().map(|(node, _)| *node).filter(|node| !is_gone(node)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const N1: NodeId = NodeId(1);
    const N2: NodeId = NodeId(2);

    #[test]
    fn a_member_is_required_until_it_has_been_absent_for_the_whole_timeout() {
        let (mut absent, start) = (AbsentMembers::default(), Instant::now());
        let mut required = |n2_has_session, timeouts: f64| {
            let now = start + ABSENCE_TIMEOUT.mul_f64(timeouts);
            absent.observe(&[(N1, true), (N2, n2_has_session)], now)
        };
        assert_eq!(required(false, 0.0), [N1, N2]);
        assert_eq!(required(false, 0.9), [N1, N2]);
        assert_eq!(required(false, 1.0), [N1]);
        assert_eq!(required(true, 1.1), [N1, N2]);
        assert_eq!(required(false, 1.2), [N1, N2], "a session starts the timeout again");
    }
}
