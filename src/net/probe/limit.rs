//! Infers from a measurement what limits a link's bandwidth.

use faasm_types::id::NodeId;
use faasm_wire::net::links::{DataPlaneStatus, LinkMeasurement};

use crate::port::buffer_warning;
use crate::transport::STREAM_WINDOW;

/// A resource that is used to this fraction is the bottleneck.
const SATURATED: f64 = 0.75;
/// Congestion control alone loses fewer packets than this on a fast network.
const HIGH_LOSS: f64 = 0.0005;
/// The MTU of ordinary Ethernet.
const ETHERNET_MTU: u16 = 1500;

/// The most likely bottleneck of a link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkLimit {
    /// `offload`, `buffers`, `cpu`, `latency`, `loss`, `network` or `unknown`.
    pub name: &'static str,
    /// The cause and its remedy.
    pub advice: String,
}

impl LinkLimit {
    /// Faults of a host come first, because they also cause CPU load and loss.
    pub fn of(link: &LinkMeasurement, from: NodeId, to: NodeId) -> Self {
        let limit = |name, advice: &str| Self { name, advice: advice.to_owned() };
        let duration_us = link.duration_us as f64;
        let busy = |node: &DataPlaneStatus| node.busy_us.iter().copied().max().unwrap_or(0);
        let (busy_us, busiest) = (busy(&link.sender), from).max((busy(&link.receiver), to));
        let is_busy = busy_us as f64 >= SATURATED * duration_us;
        if is_busy && !link.sender.has_segmentation_offload {
            let remedy = "enable checksum offload with `ethtool -K DEVICE tx on`, and restart it";
            return limit("offload", &format!("{from} lacks UDP segmentation offload; {remedy}"));
        }
        let warning = buffer_warning(link.receiver.buffer_bytes as usize);
        let is_lossy = link.lost_packets as f64 > HIGH_LOSS * link.sent_packets as f64;
        if let Some(warning) = warning.filter(|_| is_lossy) {
            return limit("buffers", &format!("on {to}, {warning}"));
        }
        if is_busy {
            let remedy = "raise net.executors on both nodes if they have idle cores";
            let mtu = if link.mtu <= ETHERNET_MTU { ", or use an MTU of 9000" } else { "" };
            let cause = format!("an executor of {busiest} is saturated or waits for a core");
            return limit("cpu", &format!("{cause}; {remedy}{mtu}"));
        }
        let in_flight = link.bytes as f64 * link.rtt_us as f64 / duration_us;
        if in_flight >= SATURATED * f64::from(STREAM_WINDOW) * f64::from(link.connections) {
            let advice = "the flow-control windows are full; raise net.executors on both nodes";
            return limit("latency", advice);
        }
        if is_lossy {
            let advice = "the network drops packets; look for congestion, a rate limit or a fault";
            return limit("loss", advice);
        }
        if link.sender.busy_us.is_empty() || link.receiver.busy_us.is_empty() {
            return limit("unknown", "a host's kernel does not report the load of the executors");
        }
        limit("network", "the executors have spare capacity, and few packets are lost")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The limit of a saturated gigabit link from n1 to n2, after a change.
    fn limit_with(change: impl FnOnce(&mut LinkMeasurement)) -> String {
        let node = DataPlaneStatus {
            buffer_bytes: 4 << 20,
            has_segmentation_offload: true,
            busy_us: vec![100_000; 2],
        };
        let mut link = LinkMeasurement {
            rtt_us: 100,
            bytes: 117_000_000,
            duration_us: 1_000_000,
            sent_packets: 80_000,
            lost_packets: 5,
            mtu: 1500,
            connections: 2,
            sender: node.clone(),
            receiver: node,
        };
        change(&mut link);
        let LinkLimit { name, advice } = LinkLimit::of(&link, NodeId(1), NodeId(2));
        format!("{name}: {advice}")
    }

    #[test]
    fn each_bottleneck_is_named_with_its_node() {
        let without_offload = |link: &mut LinkMeasurement| {
            link.sender.has_segmentation_offload = false;
            link.sender.busy_us[0] = 990_000;
        };
        let with_overflows = |link: &mut LinkMeasurement| {
            link.receiver.buffer_bytes = 208 << 10;
            link.lost_packets = 800;
        };
        for (found, expected) in [
            (limit_with(|_| {}), "network:"),
            (limit_with(|link| link.lost_packets = 800), "loss:"),
            (limit_with(|link| link.rtt_us = 70_000), "latency:"),
            (limit_with(|link| link.receiver.busy_us[1] = 990_000), "cpu: an executor of n2"),
            (limit_with(|link| link.receiver.buffer_bytes = 208 << 10), "network:"),
            (limit_with(with_overflows), "buffers: on n2"),
            (limit_with(|link| link.sender.busy_us.clear()), "unknown:"),
            (limit_with(without_offload), "offload: n1"),
        ] {
            assert!(found.starts_with(expected), "expected `{expected}`, found `{found}`");
        }
    }
}
