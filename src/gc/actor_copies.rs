//! Deletes the copies of actors that a backup has left behind, because its node was lost, or because
//! they were written just as its cut closed.

use std::time::Duration;

use super::Collector;

/// Exceeds the time for which a write of a copy can be in flight.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// The first sweep after a cut may be too early for such a write.
const SWEEPS_PER_CUT: u32 = 2;

impl Collector {
    pub(super) async fn delete_actor_copies_forever(&self) {
        let consensus = &self.node.consensus;
        let mut swept_cut = 0;
        let mut sweeps = 0;
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            let cut = consensus.cut();
            let closed = cut.latest - u64::from(cut.phase().is_some());
            if std::mem::replace(&mut swept_cut, closed) != closed {
                sweeps = 0;
            }
            let is_leader = consensus.status().leader == Some(self.node.me);
            if is_leader && closed > 0 && sweeps < SWEEPS_PER_CUT {
                match self.node.actors.delete_copies(closed).await {
                    Ok(()) => sweeps += 1,
                    Err(error) => {
                        tracing::debug!(%error, "failed to delete copies of actors; retrying")
                    }
                }
            }
        }
    }
}
