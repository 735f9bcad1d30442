//! Background scrubbing: periodically verifies every blob on disk at a bounded rate, and restores
//! corrupt or lost blobs from another replica.
//!
//! [`crate::actor::keep`] restarts the actor when it fails. The scrub task is aborted with the
//! actor.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::task::AbortHandle;

use super::disk::CheckedFile;
use super::store::BlobSource;
use super::{BlobError, metrics};
use crate::actor::Supervised;
use crate::config::BlobOptions;
use crate::id::BlobHash;

/// The first scrub starts no later than this, so that nodes that restart often are scrubbed too.
const FIRST: Duration = Duration::from_secs(60);
/// The interval between attempts to restore lost blobs.
const HEAL: Duration = Duration::from_secs(5);
const FETCH: Duration = Duration::from_secs(60);
/// The number of hashes that are read from the index at a time.
const PAGE: usize = 256;
/// After this many unreadable blobs could not be restored either, a scrub assumes that the disk is
/// broken and stops fetching replacements for unreadable blobs.
const DISK_FAILURES: usize = 8;

/// The handle of the scrub actor. Cheap to clone.
#[derive(Clone)]
pub struct ScrubHandle(Supervised);

impl ScrubHandle {
    pub async fn start(
        source: Arc<dyn BlobSource>,
        options: &BlobOptions,
    ) -> Result<Self, BlobError> {
        let (rate, period) = (options.scrub_rate, options.scrub_period);
        let make = move || ScrubActor { source: source.clone(), rate, period };
        match crate::actor::keep(make).await {
            Ok(kept) => Ok(Self(kept)),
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
struct ScrubEnded(String);

/// Aborts the scrub task when the actor terminates for any reason.
struct ScrubTask(AbortHandle);

impl Drop for ScrubTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Actor for ScrubActor {
    type Msg = ScrubEnded;
    type State = ScrubTask;
    type Arguments = ();

    async fn pre_start(
        &self,
        myself: ActorRef<ScrubEnded>,
        (): (),
    ) -> Result<ScrubTask, ActorProcessingErr> {
        let (scrubber, runtime) = (self.clone(), self.source.local().runtime());
        let task = runtime.spawn(async move { scrubber.run().await });
        let reading = ScrubTask(task.abort_handle());
        runtime.spawn(async move {
            if let Err(error) = task.await {
                let _ = myself.send_message(ScrubEnded(error.to_string()));
            }
        });
        Ok(reading)
    }

    async fn handle(
        &self,
        _: ActorRef<ScrubEnded>,
        ScrubEnded(why): ScrubEnded,
        _: &mut ScrubTask,
    ) -> Result<(), ActorProcessingErr> {
        Err(why.into())
    }
}

impl ScrubActor {
    async fn run(&self) {
        let mut next = Instant::now() + self.period.min(FIRST);
        loop {
            self.heal_lost().await;
            let now = Instant::now();
            if now < next {
                tokio::time::sleep(HEAL.min(next - now)).await;
                continue;
            }
            next = now + self.period;
            let (blobs, bytes, bad) = self.read_all().await;
            ::metrics::counter!(metrics::SCRUBS).increment(1);
            if blobs > 0 {
                let seconds = now.elapsed().as_secs();
                tracing::info!(blobs, bytes, bad, seconds, "completed a scrub of all local blobs");
            }
        }
    }

    /// Verifies all blobs once. Returns the number of blobs, their total size, and the number that
    /// were corrupt or unreadable.
    async fn read_all(&self) -> (u64, u64, u64) {
        let local = self.source.local();
        let (mut blobs, mut bytes, mut bad, mut failures) = (0, 0, 0, 0);
        let (mut page, mut healed) = (local.after(None, PAGE), Instant::now());
        while let Some(last) = page.last().copied() {
            for hash in page {
                if healed.elapsed() > HEAL {
                    self.heal_lost().await;
                    healed = Instant::now();
                }
                let checked = local.check(&hash, self.rate).await;
                match checked {
                    Ok(None) => continue,
                    Ok(Some(CheckedFile { whole, bytes: read })) => {
                        bytes += read;
                        ::metrics::counter!(metrics::SCRUBBED_BYTES).increment(read);
                        if !whole {
                            bad += 1;
                            self.replace(hash).await;
                        }
                    }
                    Err(error) => {
                        bad += 1;
                        tracing::warn!(blob = %hash, %error, "failed to read a blob for scrubbing");
                        if failures < DISK_FAILURES && !self.heal(hash).await {
                            failures += 1;
                        }
                    }
                }
                blobs += 1;
            }
            page = local.after(Some(&last), PAGE);
        }
        (blobs, bytes, bad)
    }

    /// Reads a blob that failed verification again, because a concurrent write may have replaced
    /// it. If it is still corrupt, removes and restores it.
    async fn replace(&self, hash: BlobHash) {
        match self.source.local().read(&hash).await {
            Ok(Some(_)) => {}
            Ok(None) if self.source.local().is_lost(&hash) => drop(self.heal(hash).await),
            Ok(None) => {}
            Err(error) => {
                tracing::warn!(blob = %hash, %error, "failed to remove a corrupt blob")
            }
        }
    }

    async fn heal_lost(&self) {
        for hash in self.source.local().all_lost() {
            self.heal(hash).await;
        }
    }

    /// Restores a blob from another replica if it is needed here. Returns false on failure.
    async fn heal(&self, hash: BlobHash) -> bool {
        match self.source.heal(hash, Instant::now() + FETCH).await {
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
