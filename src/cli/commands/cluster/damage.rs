//! The damaged items in the status of a cluster.

use std::time::Duration;

use faasm_api::damage::DamagedItemView;

use crate::client::ClusterClient;

/// Longer than the node waits for its peers.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The text shows this many items, and `--json` all.
const MAX_SHOWN: usize = 10;

/// Returns `None` if the node does not respond, is of an earlier release, or needs an admin token.
/// The status then says why the survivable losses are unknown.
pub fn fetch(client: &ClusterClient) -> Option<Vec<DamagedItemView>> {
    Some(client.damage(TIMEOUT).ok()?.damaged)
}

/// A paragraph to append to the status, which is empty if nothing is damaged.
pub fn describe(items: &[DamagedItemView]) -> String {
    if items.is_empty() {
        return String::new();
    }
    let mut lines = vec!["\n\nNot repaired; `faasm shards verify` lists all damage:".to_owned()];
    lines.extend(items.iter().take(MAX_SHOWN).map(|item| format!("  {item}")));
    if items.len() > MAX_SHOWN {
        lines.push(format!("  and {} more", items.len() - MAX_SHOWN));
    }
    lines.join("\n")
}
