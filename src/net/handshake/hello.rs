//! Decides whether to accept a remote node as a peer, based on its hello, its certificate and this
//! node's membership. Both sides of a connection run this check. It performs no I/O.

use faasm_types::id::{ClusterId, Incarnation, NodeId};
use faasm_wire::consensus::members::KeyHash;
use faasm_wire::net::hello::HelloMessage;

use crate::certificates::metadata::{CertName, PresentedCert};
use crate::error::removal_reason;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KnownPeer {
    /// The highest incarnation seen so far.
    pub seen: Incarnation,
    /// The registered keys. If there are none, any key is accepted.
    pub keys: Vec<KeyHash>,
}

/// A remote node's membership, as far as this node knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PeerMembership {
    Known(KnownPeer),
    /// A former peer.
    Removed,
    /// Neither a peer nor a former one.
    Unknown,
}

/// This node's role in a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConnectionSide {
    /// This node dialed the given node.
    Dialer(NodeId),
    /// This node accepted the connection.
    Acceptor,
    /// This node accepted a connection that only proves a new key.
    RenewalAcceptor,
    /// This node accepted a connection that only exchanges addresses.
    ExchangeAcceptor,
}

/// What a remote node's hello is validated against.
pub(crate) struct ExpectedPeer<'a> {
    /// This node's own hello.
    pub ours: &'a HelloMessage,
    /// The membership of the node that the remote hello names.
    pub membership: &'a PeerMembership,
    pub side: ConnectionSide,
    /// The remote node's certificate, which TLS has verified.
    pub certificate: PresentedCert,
    /// The generation of this node's own certificate.
    pub generation: u64,
}

/// The reason for rejecting a node. Both nodes log it, so the messages name each node explicitly.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PeerRejection {
    #[error(
        "{node} supports protocol versions {theirs_min} to {theirs_max}, but {us} supports \
         {ours_min} to {ours_max}; upgrade the older node"
    )]
    Protocol {
        node: NodeId,
        theirs_min: u16,
        theirs_max: u16,
        us: NodeId,
        ours_min: u16,
        ours_max: u16,
    },
    #[error(
        "{node} belongs to cluster {theirs}, but {us} belongs to cluster {ours}; check their \
         addresses and cluster ids"
    )]
    Cluster { node: NodeId, theirs: ClusterId, us: NodeId, ours: ClusterId },
    #[error(
        "{claimed} presented a certificate issued to {named}; give each node its own certificate"
    )]
    Certificate { claimed: NodeId, named: CertName },
    #[error(
        "expected to connect to {dialed}, but reached {answered}; check the address of {dialed}"
    )]
    WrongNode { dialed: NodeId, answered: NodeId },
    #[error(
        "{node} is not a cluster member known to {us}: either it was removed, or {us} has not \
         learned of it yet; add a new node with `faasm node --join`"
    )]
    Unknown { node: NodeId, us: NodeId },
    #[error("{}", removal_reason(*node))]
    Removed { node: NodeId },
    #[error(
        "{node} presented a certificate with an unregistered key, which was either rotated out \
         or issued elsewhere; if the registered key is lost, replace the node by running `faasm \
         node --join ADDR --token TOKEN --replace {node}` with an empty data directory"
    )]
    Key { node: NodeId },
    #[error(
        "{node} must wait for {us} to connect, because the node with the lower id initiates the \
         connection"
    )]
    Direction { node: NodeId, us: NodeId },
    #[error(
        "{node} connected with stale incarnation {theirs}, but {seen} has already been seen; \
         the connection comes from an older process"
    )]
    Stale { node: NodeId, theirs: Incarnation, seen: Incarnation },
}

/// Validates a peer's hello. Returns the highest protocol version that both nodes support.
pub(crate) fn validate_hello(
    expected: &ExpectedPeer<'_>,
    theirs: &HelloMessage,
) -> Result<u16, PeerRejection> {
    let ours = expected.ours;
    let (node, us) = (theirs.node, ours.node);
    let Some(version) = ours.negotiate(theirs) else {
        return Err(PeerRejection::Protocol {
            node,
            theirs_min: theirs.protocol_min,
            theirs_max: theirs.protocol_max,
            us,
            ours_min: ours.protocol_min,
            ours_max: ours.protocol_max,
        });
    };
    if theirs.cluster != ours.cluster {
        let (theirs, ours) = (theirs.cluster, ours.cluster);
        return Err(PeerRejection::Cluster { node, theirs, us, ours });
    }
    let named = expected.certificate.name;
    if named != (CertName { node, cluster: theirs.cluster }) {
        return Err(PeerRejection::Certificate { claimed: node, named });
    }
    if let ConnectionSide::Dialer(dialed) = expected.side
        && dialed != node
    {
        return Err(PeerRejection::WrongNode { dialed, answered: node });
    }
    let KnownPeer { seen, keys } = match expected.membership {
        PeerMembership::Known(known) => known,
        PeerMembership::Removed => return Err(PeerRejection::Removed { node }),
        PeerMembership::Unknown => return Err(PeerRejection::Unknown { node, us }),
    };
    if !expected.certificate.is_allowed(keys, expected.generation) {
        return Err(PeerRejection::Key { node });
    }
    if expected.side == ConnectionSide::Acceptor && node > us {
        return Err(PeerRejection::Direction { node, us });
    }
    if theirs.incarnation < *seen {
        return Err(PeerRejection::Stale { node, theirs: theirs.incarnation, seen: *seen });
    }
    Ok(version)
}

#[cfg(test)]
mod tests {
    use faasm_wire::{PROTOCOL_MAX, PROTOCOL_MIN};

    use super::*;
    use crate::certificates::metadata::CertificateStamp;

    const CLUSTER: ClusterId = ClusterId(5);
    const KEY: KeyHash = KeyHash([7; 32]);

    fn hello_from(node: u64) -> HelloMessage {
        HelloMessage::new(CLUSTER, NodeId(node), Incarnation(4))
    }

    /// Validates `theirs` on node 2, which knows nodes 1 and 3, both last seen in incarnation 4,
    /// and knows that node 9 was removed.
    fn at_node_2(
        theirs: &HelloMessage,
        named: u64,
        dialed: Option<u64>,
    ) -> Result<u16, PeerRejection> {
        let side =
            dialed.map_or(ConnectionSide::Acceptor, |node| ConnectionSide::Dialer(NodeId(node)));
        validate(theirs, named, side, &[])
    }

    fn validate(
        theirs: &HelloMessage,
        named: u64,
        side: ConnectionSide,
        keys: &[KeyHash],
    ) -> Result<u16, PeerRejection> {
        validate_at_generation(3, theirs, named, side, keys)
    }

    fn validate_at_generation(
        generation: u64,
        theirs: &HelloMessage,
        named: u64,
        side: ConnectionSide,
        keys: &[KeyHash],
    ) -> Result<u16, PeerRejection> {
        let membership = match theirs.node.0 {
            1 | 3 => PeerMembership::Known(KnownPeer { seen: Incarnation(4), keys: keys.to_vec() }),
            9 => PeerMembership::Removed,
            _ => PeerMembership::Unknown,
        };
        let name = CertName { node: NodeId(named), cluster: CLUSTER };
        let certificate = PresentedCert { name, key: KEY, stamp: CertificateStamp::now(3) };
        let ours = &hello_from(2);
        let expected =
            ExpectedPeer { ours, membership: &membership, side, certificate, generation };
        validate_hello(&expected, theirs)
    }

    /// Otherwise a node that was down while the others rotated their keys could not rejoin.
    #[test]
    fn a_node_that_missed_a_rotation_takes_certificates_that_are_newer_than_its_own() {
        let keys = [KeyHash([8; 32])];
        let taken =
            |ours| validate_at_generation(ours, &hello_from(1), 1, ConnectionSide::Acceptor, &keys);
        assert_eq!(taken(2), Ok(PROTOCOL_MAX));
        assert_eq!(taken(3), Err(PeerRejection::Key { node: NodeId(1) }));
    }

    #[test]
    fn only_registered_keys_are_accepted_once_any_is_registered() {
        let other = KeyHash([8; 32]);
        let (node, side) = (NodeId(1), ConnectionSide::Acceptor);
        assert_eq!(validate(&hello_from(1), 1, side, &[other, KEY]), Ok(PROTOCOL_MAX));
        assert_eq!(validate(&hello_from(1), 1, side, &[other]), Err(PeerRejection::Key { node }));
        let dials = ConnectionSide::Dialer(node);
        assert_eq!(validate(&hello_from(1), 1, dials, &[other]), Err(PeerRejection::Key { node }));
    }

    #[test]
    fn a_new_key_is_proven_in_both_directions() {
        assert_eq!(
            validate(&hello_from(3), 3, ConnectionSide::RenewalAcceptor, &[KEY]),
            Ok(PROTOCOL_MAX)
        );
        assert_eq!(
            validate(&hello_from(1), 1, ConnectionSide::RenewalAcceptor, &[KEY]),
            Ok(PROTOCOL_MAX)
        );
    }

    #[test]
    fn a_node_that_was_removed_is_told_so() {
        let rejection = at_node_2(&hello_from(9), 9, None).unwrap_err();
        assert!(
            rejection.to_string().starts_with("n9 was removed from the cluster"),
            "{rejection}"
        );
    }

    #[test]
    fn a_known_peer_is_accepted_in_its_current_or_a_later_incarnation() {
        assert_eq!(at_node_2(&hello_from(1), 1, None), Ok(PROTOCOL_MAX));
        assert_eq!(at_node_2(&hello_from(3), 3, Some(3)), Ok(PROTOCOL_MAX));
        let restarted = HelloMessage { incarnation: Incarnation(5), ..hello_from(1) };
        assert_eq!(at_node_2(&restarted, 1, None), Ok(PROTOCOL_MAX));
    }

    #[test]
    fn the_newest_common_protocol_is_spoken() {
        let newer = HelloMessage { protocol_min: PROTOCOL_MIN, protocol_max: 99, ..hello_from(1) };
        assert_eq!(at_node_2(&newer, 1, None), Ok(PROTOCOL_MAX));
        let gap = HelloMessage { protocol_min: 98, protocol_max: 99, ..hello_from(1) };
        let rejection = at_node_2(&gap, 1, None).unwrap_err();
        let ours = format!("{PROTOCOL_MIN} to {PROTOCOL_MAX}");
        assert_eq!(
            rejection.to_string(),
            format!(
                "n1 supports protocol versions 98 to 99, but n2 supports {ours}; upgrade the \
                 older node"
            )
        );
    }

    #[test]
    fn everyone_else_is_rejected_for_the_reason_that_applies() {
        let (node, us) = (NodeId(1), NodeId(2));
        let other = HelloMessage { cluster: ClusterId(6), ..hello_from(1) };
        assert_eq!(
            at_node_2(&other, 1, None),
            Err(PeerRejection::Cluster { node, theirs: ClusterId(6), us, ours: CLUSTER })
        );
        let named = CertName { node: NodeId(3), cluster: CLUSTER };
        assert_eq!(
            at_node_2(&hello_from(1), 3, None),
            Err(PeerRejection::Certificate { claimed: node, named })
        );
        assert_eq!(
            at_node_2(&hello_from(1), 1, Some(3)),
            Err(PeerRejection::WrongNode { dialed: NodeId(3), answered: node })
        );
        assert_eq!(
            at_node_2(&hello_from(7), 7, None),
            Err(PeerRejection::Unknown { node: NodeId(7), us })
        );
        assert_eq!(
            at_node_2(&hello_from(3), 3, None),
            Err(PeerRejection::Direction { node: NodeId(3), us })
        );
        let old = HelloMessage { incarnation: Incarnation(3), ..hello_from(1) };
        assert_eq!(
            at_node_2(&old, 1, None),
            Err(PeerRejection::Stale { node, theirs: Incarnation(3), seen: Incarnation(4) })
        );
    }
}
