//! What takes the cores, the memory and the disk of each node, in `faasm nodes`.

use faasm_api::calls::NodesView;
use faasm_api::monitor::ClusterUsageView;
use faasm_api::resources::ResourcesView;
use faasm_wire::monitor::DiskUsage;
use serde_json::Value;

use crate::client::ClusterClient;
use crate::exit::{CliError, CliResult};
use crate::out;
use crate::out::table::{TextTable, or_dash, size};

/// The usage of each listed node.
pub struct ReportedUsage(Vec<UsageRow>);

/// A part is `None` if the node did not report it.
struct UsageRow {
    node: String,
    resources: Option<ResourcesView>,
    disk: Option<DiskUsage>,
}

impl ReportedUsage {
    /// A failure is only reported, because the list of nodes is most needed when things are broken.
    pub fn fetch(client: &ClusterClient, listed: &NodesView) -> Self {
        let reported = client.node_usage::<ClusterUsageView>().map(|view| view.nodes);
        let reported = reported.unwrap_or_else(|error| {
            out::note(format!("warning: failed to read the usage of the nodes: {error}"));
            Vec::new()
        });
        let rows = listed.nodes.iter().map(|member| {
            let view = reported.iter().find(|view| view.member.node == member.node);
            UsageRow {
                node: member.node.clone(),
                resources: view.and_then(|view| view.resources.clone()),
                disk: view.and_then(|view| view.usage.as_ref()?.disk),
            }
        });
        Self(rows.collect())
    }

    pub fn load_table(&self) -> TextTable {
        let mut table = TextTable::new(&["LOAD", "CORES", "MEMORY", "WAITING"]);
        for UsageRow { node, resources, .. } in &self.0 {
            let Some(it) = resources else {
                table.row(&[node, &"-", &"-", &"-"]);
                continue;
            };
            let cores = format!("{} of {}", it.cores_used, it.cores);
            let memory = format!("{} of {}", size(it.memory_used), size(it.memory));
            let counts = it.waiting.iter().map(|(reason, calls)| format!("{calls} for {reason}"));
            let waiting = counts.collect::<Vec<_>>().join(", ").replace('_', " ");
            table.row(&[node, &cores, &memory, &or_dash((!waiting.is_empty()).then_some(waiting))]);
        }
        table
    }

    pub fn disk_table(&self) -> TextTable {
        let headings = ["DISK", "MODULES", "COMPILED", "STATE+FILES", "RAFT", "OTHER", "FREE"];
        let mut table = TextTable::new(&headings);
        for UsageRow { node, disk, .. } in &self.0 {
            let sizes = disk.map(|d| [d.modules, d.compiled, d.state, d.raft, d.other, d.free]);
            let cells = (0..headings.len() - 1).map(|i| or_dash(sizes.map(|all| size(all[i]))));
            table.row_from([node.clone()].into_iter().chain(cells));
        }
        table
    }

    /// The JSON of `listed`, with the fields `resources` and `disk` in each node.
    pub fn add_to_json(&self, listed: &NodesView) -> CliResult<Value> {
        let mut json = serde_json::to_value(listed).map_err(CliError::local)?;
        for (index, UsageRow { resources, disk, .. }) in self.0.iter().enumerate() {
            let node = &mut json["nodes"][index];
            node["resources"] = serde_json::to_value(resources).map_err(CliError::local)?;
            node["disk"] = serde_json::to_value(disk).map_err(CliError::local)?;
        }
        Ok(json)
    }
}
