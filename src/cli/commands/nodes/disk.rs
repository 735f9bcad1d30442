//! What takes the disk of each node, in `faasm nodes`.

use faasm_api::calls::NodesView;
use faasm_api::monitor::ClusterUsageView;
use faasm_wire::monitor::DiskUsage;
use serde_json::Value;

use crate::client::ClusterClient;
use crate::exit::{CliError, CliResult};
use crate::out;
use crate::out::table::{TextTable, or_dash, size};

/// The disk usage of each listed node; `None` for a node that did not report it.
pub struct NodeDisks(Vec<(String, Option<DiskUsage>)>);

impl NodeDisks {
    /// A failure is only reported, because the list of nodes is most needed when things are broken.
    pub fn fetch(client: &ClusterClient, listed: &NodesView) -> Self {
        let reported = client.node_usage::<ClusterUsageView>().map(|view| view.nodes);
        let reported = reported.unwrap_or_else(|error| {
            out::note(format!("warning: failed to read the disk usage: {error}"));
            Vec::new()
        });
        let disk =
            |node: &str| reported.iter().find(|it| it.member.node == node)?.usage.as_ref()?.disk;
        Self(listed.nodes.iter().map(|it| (it.node.clone(), disk(&it.node))).collect())
    }

    pub fn table(&self) -> TextTable {
        let headings = ["DISK", "MODULES", "COMPILED", "STATE+FILES", "RAFT", "OTHER", "FREE"];
        let mut table = TextTable::new(&headings);
        for (node, disk) in &self.0 {
            let sizes = disk.map(|d| [d.modules, d.compiled, d.state, d.raft, d.other, d.free]);
            let cells = (0..headings.len() - 1).map(|i| or_dash(sizes.map(|all| size(all[i]))));
            table.row_from([node.clone()].into_iter().chain(cells));
        }
        table
    }

    /// The JSON of `listed`, with a field `disk` in each node.
    pub fn add_to_json(&self, listed: &NodesView) -> CliResult<Value> {
        let mut json = serde_json::to_value(listed).map_err(CliError::local)?;
        for (index, (_, disk)) in self.0.iter().enumerate() {
            json["nodes"][index]["disk"] = serde_json::to_value(disk).map_err(CliError::local)?;
        }
        Ok(json)
    }
}
