//! The cost of waking a sleeping thread on this machine.
//!
//! It ranges from a few microseconds on a physical machine to a hundred on a virtual one, whose idle
//! cores are descheduled by the host. A node therefore measures it once, soon after its start.

use std::sync::Once;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{TryRecvError, channel};
use std::thread::Builder;
use std::time::{Duration, Instant};

/// Assumed until the measurement is complete.
const ASSUMED: Duration = Duration::from_micros(40);
/// The samples span most of a second, so that the node's start delays only a few.
const SAMPLES: usize = 15;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);
/// A longer wait is one for a core, and not the cost of a wake-up.
const MAX_SAMPLE: Duration = Duration::from_millis(1);

static COST_NS: AtomicU64 = AtomicU64::new(ASSUMED.as_nanos() as u64);

/// The time from waking a thread until it runs.
pub fn cost() -> Duration {
    Duration::from_nanos(COST_NS.load(Ordering::Relaxed))
}

/// Measures [`cost`] in the background, once in each process.
pub fn start_measurement() {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| {
        let run = || match measure(SAMPLE_INTERVAL) {
            Some(cost) => {
                tracing::debug!(?cost, "measured the cost of a wake-up");
                COST_NS.store(cost.as_nanos() as u64, Ordering::Relaxed);
            }
            None => tracing::debug!("failed to measure the cost of a wake-up"),
        };
        if let Err(error) = Builder::new().name("faasm-wake-up".into()).spawn(run) {
            tracing::debug!(%error, "failed to measure the cost of a wake-up");
        }
    });
}

/// Returns the median, or `None` if no thread can be started.
fn measure(interval: Duration) -> Option<Duration> {
    let (wake, woken) = channel::<Instant>();
    let (report, reports) = channel();
    let sleeper = move || woken.iter().try_for_each(|sent| report.send(sent.elapsed()));
    Builder::new().spawn(sleeper).ok()?;
    let mut samples = Vec::with_capacity(SAMPLES);
    for _ in 0..SAMPLES {
        std::thread::sleep(interval);
        // Discards the reports that came too late.
        reports.try_iter().for_each(drop);
        let sent = Instant::now();
        wake.send(sent).ok()?;
        // This thread keeps its core, so that the other one has to wake another.
        samples.push(loop {
            match reports.try_recv() {
                Ok(time) => break time.min(MAX_SAMPLE),
                Err(TryRecvError::Empty) if sent.elapsed() < MAX_SAMPLE => std::thread::yield_now(),
                Err(_) => break MAX_SAMPLE,
            }
        });
    }
    samples.sort_unstable();
    Some(samples[SAMPLES / 2])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_measurement_replaces_the_assumption() {
        start_measurement();
        let deadline = Instant::now() + Duration::from_secs(60);
        while cost() == ASSUMED {
            assert!(Instant::now() < deadline, "the measurement should complete");
            std::thread::sleep(SAMPLE_INTERVAL);
        }
        assert!(Duration::ZERO < cost() && cost() <= MAX_SAMPLE, "{:?}", cost());
    }
}
