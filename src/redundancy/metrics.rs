//! The metrics of redundancy. They describe the whole cluster, as one node sees it.

use std::time::Duration;

use faasm_telemetry::series::Exposition;

use super::{Redundancy, Store};

pub const IN_SYNC: &str = "faasm_cluster_in_sync";
pub const CAN_LOSE_NODE: &str = "faasm_cluster_can_lose_node";
/// By the label `store`.
pub const MISSING_REPLICAS: &str = "faasm_cluster_missing_replicas";
/// By the label `store`.
pub const LOST_ITEMS: &str = "faasm_cluster_lost_items";

/// How long a scrape waits for a survey.
const SCRAPE_TIMEOUT: Duration = Duration::from_millis(500);

impl Redundancy {
    pub async fn render_metrics(&self, out: &mut Exposition) {
        let report = self.recent_report(SCRAPE_TIMEOUT).await;
        let report = report.as_deref();
        let help = "1 if all members are up and have all their replicas";
        out.gauge(IN_SYNC, help, u8::from(report.is_some_and(|it| it.is_in_sync())));
        let help = "1 if the loss of any one node would cost neither data nor the quorum";
        out.gauge(CAN_LOSE_NODE, help, u8::from(report.is_some_and(|it| it.can_lose_node())));
        let label = |store: Store| format!("store=\"{}\"", store.name());
        let samples = || report.into_iter().flat_map(|report| Store::ALL.map(|it| (report, it)));
        out.describe(MISSING_REPLICAS, "gauge", "Replicas that running nodes have yet to receive");
        for (report, store) in samples() {
            out.sample(MISSING_REPLICAS, label(store), report.missing_replicas(store));
        }
        out.describe(
            LOST_ITEMS,
            "gauge",
            "Shards, blobs and keys that are needed, but that no member has",
        );
        for (report, store) in samples() {
            let lost = report.lost.iter().find(|lost| lost.store == store);
            out.sample(LOST_ITEMS, label(store), lost.map_or(0, |lost| lost.count));
        }
    }
}
