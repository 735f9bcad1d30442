//! Background scrubbing: periodically verifies every blob on disk at a bounded rate, and restores
//! corrupt or lost blobs from another replica.
//!
//! [`faasm_util::actor::spawn_supervised`] restarts the actor, and with it the task, when either fails.

use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_config::BlobOptions;
use faasm_types::id::BlobHash;
use faasm_util::actor::Supervised;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::task::AbortHandle;

use super::disk::VerifiedFile;
use super::store::BlobSource;
use super::{BlobError, metrics};

/// The first scrub starts no later than this, so that nodes that restart often are scrubbed too.
const MAX_INITIAL_DELAY: Duration = Duration::from_secs(60);
/// The interval between attempts to restore lost blobs.
const HEAL_INTERVAL: Duration = Duration::from_secs(5);
const FETCH_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of hashes that are read from the index at a time.
const PAGE_SIZE: usize = 256;
/// After this many unreadable blobs could not be restored either, a scrub assumes that the disk is
/// broken and stops fetching replacements for unreadable blobs.
const MAX_DISK_FAILURES: usize = 8;

/// The handle of the scrub actor. Cheap to clone.
#[derive(Clone)]
pub struct ScrubHandle(Supervised);

impl ScrubHandle {
    pub async fn start(
        source: Arc<dyn BlobSource>,
        options: &BlobOptions,
    ) -> Result<Self, BlobError> {
        let (rate, period) = (options.scrub_rate, options.scrub_period);
        let factory = move || ScrubActor { source: source.clone(), rate, period };
        match faasm_util::actor::spawn_supervised(factory).await {
            Ok(supervisor) => Ok(Self(supervisor)),
            Err(e) => Err(BlobError::Io(format!("failed to start the scrub actor: {e}"))),
        }
    }

    /// Requests a stop without waiting for it.
    pub fn stop(&self) {
        self.0.stop();
    }
}

#[derive(Clone)]
struct ScrubActor {
    source: Arc<dyn BlobSource>,
    rate: u64,
    period: Duration,
}

/// The scrub task terminated unexpectedly.
struct ScrubTaskFailed(String);

/// Aborts the scrub task when the actor terminates for any reason.
struct ScrubTask(AbortHandle);

impl Drop for ScrubTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Actor for ScrubActor {
    type Msg = ScrubTaskFailed;
    type State = ScrubTask;
    type Arguments = ();

    async fn pre_start(
        &self,
        myself: ActorRef<ScrubTaskFailed>,
        (): (),
    ) -> Result<ScrubTask, ActorProcessingErr> {
        let (scrubber, runtime) = (self.clone(), self.source.local().runtime());
        let task = runtime.spawn(async move { scrubber.run().await });
        let guard = ScrubTask(task.abort_handle());
        runtime.spawn(async move {
            if let Err(error) = task.await {
                let _ = myself.send_message(ScrubTaskFailed(error.to_string()));
            }
        });
        Ok(guard)
    }

    async fn handle(
        &self,
        _: ActorRef<ScrubTaskFailed>,
        ScrubTaskFailed(reason): ScrubTaskFailed,
        _: &mut ScrubTask,
    ) -> Result<(), ActorProcessingErr> {
        Err(reason.into())
    }
}

impl ScrubActor {
    async fn run(&self) {
        let mut next = Instant::now() + self.period.min(MAX_INITIAL_DELAY);
        loop {
            self.heal_lost().await;
            let now = Instant::now();
            if now < next {
                tokio::time::sleep(HEAL_INTERVAL.min(next - now)).await;
                continue;
            }
            next = now + self.period;
            let (blobs, bytes, bad) = self.scrub_all().await;
            ::metrics::counter!(metrics::SCRUBS).increment(1);
            if blobs > 0 {
                let seconds = now.elapsed().as_secs();
                tracing::info!(blobs, bytes, bad, seconds, "completed a scrub of all local blobs");
            }
        }
    }

    /// Verifies all blobs. Returns their number, their total size, and the number of bad ones.
    async fn scrub_all(&self) -> (u64, u64, u64) {
        let local = self.source.local();
        let (mut blobs, mut bytes, mut bad, mut failures) = (0, 0, 0, 0);
        let (mut page, mut last_heal) = (local.list_after(None, PAGE_SIZE), Instant::now());
        while let Some(last) = page.last().copied() {
            for hash in page {
                if last_heal.elapsed() > HEAL_INTERVAL {
                    self.heal_lost().await;
                    last_heal = Instant::now();
                }
                match local.verify(&hash, self.rate).await {
                    Ok(None) => continue,
                    Ok(Some(VerifiedFile { is_valid, bytes: read })) => {
                        bytes += read;
                        ::metrics::counter!(metrics::SCRUBBED_BYTES).increment(read);
                        if !is_valid {
                            bad += 1;
                            self.replace_corrupt(hash).await;
                        }
                    }
                    Err(error) => {
                        bad += 1;
                        tracing::warn!(blob = %hash, %error, "failed to read a blob for scrubbing");
                        if failures < MAX_DISK_FAILURES && !self.heal(hash).await {
                            failures += 1;
                        }
                    }
                }
                blobs += 1;
            }
            page = local.list_after(Some(&last), PAGE_SIZE);
        }
        (blobs, bytes, bad)
    }

    /// Reads a blob that failed verification again, because a concurrent write may have replaced
    /// it. If it is still corrupt, quarantines and restores it.
    async fn replace_corrupt(&self, hash: BlobHash) {
        match self.source.local().read(&hash).await {
            Ok(Some(_)) => {}
            Ok(None) if self.source.local().is_lost(&hash) => drop(self.heal(hash).await),
            Ok(None) => {}
            Err(error) => {
                tracing::warn!(blob = %hash, %error, "failed to quarantine a corrupt blob")
            }
        }
    }

    async fn heal_lost(&self) {
        self.source.local().find_vanished().await;
        for hash in self.source.local().lost_blobs() {
            self.heal(hash).await;
        }
    }

    /// Restores a blob from another replica if it is needed here. Returns false on failure.
    async fn heal(&self, hash: BlobHash) -> bool {
        match self.source.heal(hash, Instant::now() + FETCH_TIMEOUT).await {
            Ok(true) => {
                ::metrics::counter!(metrics::HEALED).increment(1);
                tracing::info!(blob = %hash, "restored a corrupt or lost blob");
                true
            }
            Ok(false) => true,
            Err(error) => {
                tracing::debug!(blob = %hash, %error, "failed to restore a corrupt or lost blob");
                false
            }
        }
    }
}
