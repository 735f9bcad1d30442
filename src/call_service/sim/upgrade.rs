//! The cluster version. Until the upgrade is finalized, any node may run the previous release, so
//! none may receive a message of protocol version 13. The nodes then learn of it one by one.

use std::sync::Arc;
use std::time::Duration;

use faasm_net::ServiceId;
use faasm_wire::calls::CallMessage;
use faasm_wire::protocol::{ClusterVersion, PROTOCOL_0_4};

use super::network::CallPacketBody;

/// The time between two nodes' learning of the new version.
const PROPAGATION_DELAY: Duration = Duration::from_millis(300);

/// What each node has on its disk, in the order of their ids.
pub type NodeVersions = Arc<[ClusterVersion]>;

/// Finalizes the upgrade after `delay`, or at once on all nodes if there is none.
pub fn schedule(nodes: u64, delay: Option<Duration>) -> NodeVersions {
    let versions: NodeVersions = (0..nodes).map(|_| ClusterVersion::default()).collect();
    for (version, position) in versions.iter().cloned().zip(0..) {
        let Some(delay) = delay else {
            version.raise(PROTOCOL_0_4);
            continue;
        };
        tokio::spawn(async move {
            tokio::time::sleep(delay + PROPAGATION_DELAY * position).await;
            version.raise(PROTOCOL_0_4);
        });
    }
    versions
}

/// Whether a packet needs a version that the cluster does not have yet.
pub fn is_premature(versions: &NodeVersions, packet: &CallPacketBody) -> bool {
    let is_new = match packet {
        CallPacketBody::Datagram(service, _) => *service == ServiceId::Scheduler,
        CallPacketBody::Message(message, _) => matches!(
            message,
            CallMessage::ScheduledStart(..)
                | CallMessage::ScheduledResponse(..)
                | CallMessage::ScheduledDone(..)
        ),
        _ => false,
    };
    is_new && !versions[0].allows(PROTOCOL_0_4)
}
