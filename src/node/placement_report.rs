//! Keeps the cluster informed of this node's zone, and of whether its disk is nearly full.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use faasm_config::PlacementOptions;
use faasm_consensus::placement::table::NodePlacement;
use faasm_handles::NodeHandles;
use faasm_wire::consensus::CommandResponse;
use faasm_wire::consensus::placement::PlacementCommand;
use faasm_wire::protocol::PROTOCOL_0_5;

/// How often the disk is measured.
const MEASURE_INTERVAL: Duration = Duration::from_secs(2);
/// How often a node checks whether it can report. It is not ready before its first report.
const SESSION_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Much longer than a leader election.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);
/// How far a nearly full disk must fall below either threshold, in percent of the disk or of the
/// free bytes. Without this margin, replicas would move back and forth at the threshold.
const USED_MARGIN_PERCENT: u8 = 5;
const FREE_MARGIN_PERCENT: u64 = 25;

/// In bytes, as `df` shows them.
#[derive(Debug, Clone, Copy)]
struct DiskFill {
    used: u64,
    free: u64,
}

impl DiskFill {
    fn is_nearly_full(self, options: &PlacementOptions, was_nearly_full: bool) -> bool {
        let mut percent = options.full_percent;
        let mut free = options.full_free_bytes;
        if was_nearly_full {
            percent = percent.saturating_sub(USED_MARGIN_PERCENT);
            free = free.saturating_add(free / 100 * FREE_MARGIN_PERCENT);
        }
        let size = u128::from(self.used) + u128::from(self.free);
        // Some network file systems report no size.
        size > 0 && self.free < free && u128::from(self.used) * 100 >= size * u128::from(percent)
    }
}

/// Runs until it is dropped. `dir` is the directory of the state.
pub(super) async fn run(handles: NodeHandles, options: PlacementOptions, dir: PathBuf) {
    let consensus = &handles.consensus;
    let mut must_warn = options.zone.is_some();
    loop {
        // Without a session, the tables may be those of an earlier point in the log.
        if !consensus.session_is_live() {
            tokio::time::sleep(SESSION_POLL_INTERVAL).await;
        } else if consensus.cluster_version().allows(PROTOCOL_0_5) {
            report(&handles, &options, dir.clone()).await;
            tokio::time::sleep(MEASURE_INTERVAL).await;
        } else if consensus.protocol_table().version().is_some_and(|it| it < PROTOCOL_0_5) {
            if std::mem::take(&mut must_warn) {
                tracing::warn!("this node's zone takes effect after `faasm upgrade finalize`");
            }
            tokio::time::sleep(MEASURE_INTERVAL).await;
        } else {
            tokio::time::sleep(SESSION_POLL_INTERVAL).await;
        }
    }
}

/// Proposes a report if it differs from the recorded one.
async fn report(handles: &NodeHandles, options: &PlacementOptions, dir: PathBuf) {
    let recorded = handles.consensus.placement().node(handles.node).cloned();
    let previous = recorded.clone().unwrap_or_default();
    let fill = measure(handles, dir).await;
    let was_full = previous.nearly_full;
    let nearly_full = fill.map_or(was_full, |fill| fill.is_nearly_full(options, was_full));
    let zone = options.zone.clone().or(previous.zone);
    if recorded == Some(NodePlacement { zone: zone.clone(), nearly_full }) {
        return;
    }
    let command = PlacementCommand::Report { zone: zone.clone(), nearly_full };
    let deadline = Instant::now() + PROPOSAL_TIMEOUT;
    match handles.consensus.change_placement(command, deadline).await.map(|it| it.response) {
        Ok(CommandResponse::Done) if nearly_full => {
            tracing::warn!(zone, "the disk is nearly full, so new replicas go to other nodes");
        }
        Ok(CommandResponse::Done) => tracing::info!(zone, "this node accepts new replicas"),
        outcome => tracing::warn!(?outcome, "failed to report the zone and the disk; retrying"),
    }
}

async fn measure(handles: &NodeHandles, dir: PathBuf) -> Option<DiskFill> {
    let disk = handles.net.runtime().spawn_blocking(move || rustix::fs::statvfs(&dir)).await;
    let disk = disk.ok()?.inspect_err(|error| tracing::debug!(%error, "statvfs failed")).ok()?;
    Some(DiskFill {
        used: disk.f_blocks.saturating_sub(disk.f_bfree).saturating_mul(disk.f_frsize),
        free: disk.f_bavail.saturating_mul(disk.f_frsize),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_nearly_full(used_gib: u64, free_gib: u64, was_nearly_full: bool) -> bool {
        let fill = DiskFill { used: used_gib << 30, free: free_gib << 30 };
        fill.is_nearly_full(&PlacementOptions::default(), was_nearly_full)
    }

    #[test]
    fn a_disk_is_nearly_full_only_by_both_measures() {
        assert!(is_nearly_full(17, 3, false));
        assert!(!is_nearly_full(16, 4, false), "a small disk with a fifth free");
        assert!(!is_nearly_full(980, 20, false), "a large disk that is well filled");
        assert!(!is_nearly_full(0, 0, false));
    }

    #[test]
    fn a_disk_stays_nearly_full_until_it_is_well_below_a_threshold() {
        assert!(is_nearly_full(16, 4, true) && is_nearly_full(989, 11, true));
        assert!(!is_nearly_full(15, 5, true) && !is_nearly_full(987, 13, true));
    }
}
