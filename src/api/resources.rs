//! JSON types for the cores and memory that calls use and wait for. Fields are only ever added.

use std::collections::BTreeMap;

use faasm_wire::monitor::{NodeResources, ResourceAmounts, WaitingCalls};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The cores and memory that a node has for calls.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ResourcesView {
    /// The number of its workers.
    pub cores: u64,
    /// The cores that started calls use or have reserved. It exceeds `cores` while they share cores.
    pub cores_used: f64,
    /// Its memory for calls, in bytes.
    pub memory: u64,
    /// The memory that started calls use or have reserved, in bytes.
    pub memory_used: u64,
    /// `cores_used` for each second of the last minute, oldest first.
    pub cores_history: Vec<f64>,
    /// `memory_used` for each second of the last minute, oldest first.
    pub memory_history: Vec<u64>,
    /// The number of calls that are queued or suspended on it, by wait reason.
    pub waiting: BTreeMap<String, u64>,
}

impl From<&NodeResources> for ResourcesView {
    fn from(node: &NodeResources) -> Self {
        let used = latest(node);
        Self {
            cores: node.capacity.millicores / 1000,
            cores_used: cores(used),
            memory: node.capacity.memory,
            memory_used: used.memory,
            cores_history: node.used.iter().copied().map(cores).collect(),
            memory_history: node.used.iter().map(|sample| sample.memory).collect(),
            waiting: node.waiting.iter().map(|it| (it.reason.clone(), it.calls)).collect(),
        }
    }
}

/// The cluster's cores and memory, and the demand for them. The figures are about a second old.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct DemandView {
    /// The number of nodes that are up and not draining.
    pub nodes: u32,
    /// The cores of those nodes.
    pub cores: u64,
    /// The cores that started calls use or have reserved, on all nodes.
    pub cores_used: f64,
    /// The memory that those nodes have for calls, in bytes.
    pub memory: u64,
    /// The memory that started calls use or have reserved, on all nodes, in bytes.
    pub memory_used: u64,
    /// The queued calls that further nodes could start.
    pub unmet: UnmetDemandView,
    /// The number of all queued or suspended calls, by wait reason.
    pub waiting: BTreeMap<String, u64>,
    /// The nodes that did not respond or run version 0.3, whose figures are missing.
    pub silent: Vec<String>,
}

/// Calls that are queued only because the cluster is at capacity.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct UnmetDemandView {
    /// Their number.
    pub calls: u64,
    /// The cores that they need. A call without a reservation counts as one.
    pub cores: f64,
    /// The memory that they reserve or are estimated to need, in bytes.
    pub memory: u64,
}

impl DemandView {
    /// Adds a node. One that is not in service adds its demand, but no capacity.
    pub fn add(&mut self, node: &NodeResources, is_in_service: bool) {
        let add = |total: &mut u64, amount: u64| *total = total.saturating_add(amount);
        // Summed in thousandths, because a rounding error could make an autoscaler add a node.
        let add_cores = |total: &mut f64, amount: ResourceAmounts| {
            *total = ((*total * 1000.0).round() + amount.millicores as f64) / 1000.0;
        };
        if is_in_service {
            self.nodes += 1;
            add(&mut self.cores, node.capacity.millicores / 1000);
            add(&mut self.memory, node.capacity.memory);
        }
        add_cores(&mut self.cores_used, latest(node));
        add(&mut self.memory_used, latest(node).memory);
        add(&mut self.unmet.calls, node.unmet_calls);
        add_cores(&mut self.unmet.cores, node.unmet);
        add(&mut self.unmet.memory, node.unmet.memory);
        for WaitingCalls { reason, calls } in &node.waiting {
            add(self.waiting.entry(reason.clone()).or_default(), *calls);
        }
    }
}

fn latest(node: &NodeResources) -> ResourceAmounts {
    node.used.last().copied().unwrap_or_default()
}

fn cores(amounts: ResourceAmounts) -> f64 {
    amounts.millicores as f64 / 1000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_draining_node_adds_demand_but_no_capacity() {
        let amounts = |millicores, memory| ResourceAmounts { millicores, memory };
        let node = NodeResources {
            capacity: amounts(2000, 100),
            used: vec![amounts(9000, 90), amounts(100, 10)],
            waiting: vec![WaitingCalls { reason: "cores".into(), calls: 4 }],
            unmet_calls: 3,
            unmet: amounts(1500, 7),
        };
        let mut view = DemandView::default();
        for is_in_service in [true, true, false] {
            view.add(&node, is_in_service);
        }
        let expected = DemandView {
            nodes: 2,
            cores: 4,
            cores_used: 0.3,
            memory: 200,
            memory_used: 30,
            unmet: UnmetDemandView { calls: 9, cores: 4.5, memory: 21 },
            waiting: [("cores".to_owned(), 12)].into(),
            silent: Vec::new(),
        };
        assert_eq!(view, expected);
    }
}
