//! A stress test for lost wake-ups. Ranks wait for each other in every supported way, with more
//! ranks than threads and more threads than cores, and with random pauses where a wake-up could be
//! lost.
//!
//! `FAASM_MPI_STRESS=60` runs it for 60 seconds instead of a fraction of one.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::FutureExt;

use super::{CollectiveOperation, CollectivePeers, CollectivePlan, tree};
use crate::agree::{self, AgreedValue};
use crate::comm::Communicator;
use crate::engine::{
    Envelope, MatchPattern, RankEndpoint, RankWorld, ReceiveTarget, SendCompletion, SendPayload,
};
use crate::group::ProcessGroup;
use crate::handoff::HandoffPredictor;

/// A job that takes this long has deadlocked, even on a slow machine.
const DEADLOCK_TIMEOUT: Duration = Duration::from_secs(60);

/// A linear congruential generator.
struct StressRng(u64);

impl StressRng {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % bound
    }

    /// Sometimes pauses, to vary the interleaving of threads.
    fn pause(&mut self) {
        match self.below(8) {
            0 => std::thread::yield_now(),
            1 => (0..self.below(2_000)).for_each(|_| std::hint::spin_loop()),
            _ => {}
        }
    }
}

/// Waits as a rank does: first by busy-polling, then with a waker, and sometimes with spurious
/// wake-ups.
async fn wait<F: Future>(rng: &mut StressRng, turn: &mut HandoffPredictor, future: F) -> F::Output {
    let mut future = pin!(future);
    for _ in 0..rng.below(4) {
        if let Poll::Ready(done) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return done;
        }
        rng.pause();
    }
    crate::handoff::keep_woken_rank();
    let spurious = rng.below(6) == 0;
    let done = std::future::poll_fn(|context| {
        rng.pause();
        let polled = future.as_mut().poll(context);
        if polled.is_pending() && spurious && rng.below(2) == 0 {
            context.waker().wake_by_ref();
        }
        polled
    })
    .await;
    turn.on_call_end(&tokio::runtime::Handle::current());
    rng.pause();
    turn.on_call_start();
    done
}

/// Runs one rank. All ranks draw the same sequence of operations.
async fn run_rank(
    endpoint: Arc<RankEndpoint>,
    comm: Arc<Communicator>,
    seed: u64,
    steps: u64,
    at: Arc<AtomicU64>,
) -> Arc<RankEndpoint> {
    let size = endpoint.size();
    let me = comm.rank;
    let (mut shared, mut own) = (StressRng(seed), StressRng(seed ^ (u64::from(me) << 32)));
    let mut turn = HandoffPredictor::default();
    let (next, last) = ((me + 1) % size, (me + size - 1) % size);
    let envelope = |tag| Envelope { context: 0, source: me, tag };
    let pattern = |source: Option<u32>, tag| MatchPattern {
        context: 0,
        source,
        world_source: source,
        tag: Some(tag),
    };
    for step in 0..steps {
        at.store(step, Ordering::Relaxed);
        let tag = i32::try_from(step).unwrap_or(0);
        let text = || SendPayload::Host(Bytes::copy_from_slice(&tag.to_le_bytes()));
        match shared.below(6) {
            0 => {
                let plan = CollectivePlan {
                    endpoint: endpoint.clone(),
                    comm: comm.clone(),
                    tag: comm.next_collective_tag(&endpoint),
                    operation: CollectiveOperation::Barrier,
                };
                let remaining = match shared.below(2) {
                    0 => Some(async move { plan.run(0).await }.boxed()),
                    _ => plan.start_blocking(|done| done()).expect("no rank should have failed"),
                };
                if let Some(remaining) = remaining {
                    wait(&mut own, &mut turn, remaining).await.expect("all ranks should take part");
                }
            }
            1 => {
                let peers = CollectivePeers::new(
                    &endpoint,
                    &comm,
                    comm.next_collective_tag(&endpoint),
                    comm.group.clone(),
                );
                wait(&mut own, &mut turn, tree::barrier(&peers))
                    .await
                    .expect("all ranks should take part");
            }
            2 => {
                let from = endpoint.receive(pattern(Some(last), tag), ReceiveTarget::Host(4));
                let sent = endpoint.send(next, envelope(tag), text(), SendCompletion::Synchronous);
                wait(&mut own, &mut turn, from.done()).await;
                wait(&mut own, &mut turn, sent.done()).await;
            }
            3 => {
                let sent = endpoint.send(next, envelope(tag), text(), SendCompletion::Standard);
                let found =
                    wait(&mut own, &mut turn, endpoint.wait_probe(&pattern(None, tag))).await;
                assert_eq!(found.expect("it comes").envelope.source, last);
                let (_, message) =
                    endpoint.matched_probe(&pattern(Some(last), tag)).expect("it was found");
                let taken = endpoint.receive_matched(message, ReceiveTarget::Host(4));
                wait(&mut own, &mut turn, taken.done()).await;
                wait(&mut own, &mut turn, sent.done()).await;
            }
            4 => {
                // Two tasks wait for one request, and one of them may be aborted.
                let from = endpoint.receive(pattern(Some(last), tag), ReceiveTarget::Host(4));
                let other = tokio::spawn({
                    let from = from.clone();
                    async move { from.done().await }
                });
                if own.below(2) == 0 {
                    other.abort();
                }
                let sent = endpoint.send(next, envelope(tag), text(), SendCompletion::Standard);
                wait(&mut own, &mut turn, endpoint.wait_for_receive(&from)).await;
                wait(&mut own, &mut turn, sent.done()).await;
            }
            _ => {
                let mine = AgreedValue { flag: 1, context: u64::from(me + 1), failed: Vec::new() };
                let agreed = agree::agree(endpoint.clone(), comm.clone(), mine);
                let agreed = wait(&mut own, &mut turn, agreed).await;
                assert_eq!(agreed.expect("all ranks should take part").failed, Vec::<u32>::new());
            }
        }
    }
    endpoint
}

fn run_job(size: u32, seed: u64, steps: u64) {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(4).enable_time().build();
    let runtime = runtime.expect("a runtime");
    let world = RankWorld::local(size, runtime.handle().clone());
    let at: Vec<_> = (0..size).map(|_| Arc::new(AtomicU64::new(0))).collect();
    let ranks: Vec<_> = (0..size)
        .map(|me| {
            let comm = Communicator::new(0, ProcessGroup::new((0..size).collect()), me, None);
            let endpoint = RankEndpoint::new(world.clone(), me);
            let at = at[me as usize].clone();
            runtime.spawn(run_rank(endpoint, Arc::new(comm), seed, steps, at))
        })
        .collect();
    let all = runtime.block_on(async {
        // A rank whose endpoint is dropped would fail the others.
        tokio::time::timeout(DEADLOCK_TIMEOUT, futures_util::future::join_all(ranks)).await
    });
    let at: Vec<_> = at.iter().map(|at| at.load(Ordering::Relaxed)).collect();
    let all =
        all.unwrap_or_else(|_| panic!("{size} ranks with seed {seed} are stuck at steps {at:?}"));
    let ended: Vec<_> = all.into_iter().map(|ended| ended.expect("no panic")).collect();
    drop(ended);
}

#[test]
fn no_wake_up_is_lost() {
    let seconds = std::env::var("FAASM_MPI_STRESS").ok().and_then(|text| text.parse().ok());
    let until = Instant::now() + seconds.map_or(Duration::from_millis(300), Duration::from_secs);
    let mut seed = 1;
    while seed < 8 || Instant::now() < until {
        for size in [2, 3, 8, 17] {
            run_job(size, seed, 60);
        }
        seed += 1;
    }
}
