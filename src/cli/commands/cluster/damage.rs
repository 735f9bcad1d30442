//! The damaged items in the status of a cluster.

use std::time::Duration;

use faasm_api::damage::DamagedItemView;
use faasm_config::ClusterConfig;

use crate::client::ClusterClient;
use crate::connection::credentials::ClientCredentials;
use crate::local::layout::ClusterDirectory;

/// Longer than the node waits for its peers.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The text shows this many items, and `--json` all.
const MAX_SHOWN: usize = 10;

/// Asks the node at `url`. Returns `None` if it does not respond, is of an earlier release, or needs
/// an admin token that the data directory lacks.
pub fn fetch(
    layout: &ClusterDirectory,
    config: &ClusterConfig,
    url: &str,
) -> Option<Vec<DamagedItemView>> {
    let credentials = ClientCredentials::default().or_local(layout).ok()?;
    let client = ClusterClient::from_url(url, credentials).ok()?;
    Some(client.restrict_to(config.cluster_id()).damage(TIMEOUT).ok()?.damaged)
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
