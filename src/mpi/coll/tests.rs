//! Checks the results of the message-based algorithms, with all ranks on one node.

use std::future::Future;
use std::sync::Arc;

use bytes::Bytes;

use super::combine::Combiner;
use super::{CollectivePeers, ring, tree};
use crate::comm::Communicator;
use crate::constants as c;
use crate::engine::{RankEndpoint, RankWorld};
use crate::error::Result;
use crate::group::ProcessGroup;
use crate::ops::ReductionOp;
use crate::types::BasicType;

/// Runs a function on all ranks concurrently, and returns the result of each.
fn run_on_all_ranks<T: Send + 'static, F: Future<Output = Result<T>> + Send + 'static>(
    size: u32,
    of: impl Fn(CollectivePeers) -> F,
) -> Vec<T> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).build();
    let runtime = runtime.expect("a runtime");
    let world = RankWorld::local(size, runtime.handle().clone());
    let group = ProcessGroup::new((0..size).collect());
    let tasks: Vec<_> = (0..size)
        .map(|rank| {
            let endpoint = RankEndpoint::new(world.clone(), rank);
            let comm = Communicator::new(0, group.clone(), rank, None);
            let peers = CollectivePeers::new(&endpoint, &comm, 7, group.clone());
            let run = of(peers);
            // A rank that ends would fail the others.
            runtime.spawn(async move { (run.await, endpoint) })
        })
        .collect();
    let ended = runtime.block_on(futures_util::future::join_all(tasks));
    let ended: Vec<_> = ended.into_iter().map(|ended| ended.expect("no panic")).collect();
    ended.into_iter().map(|(results, _)| results.expect("no error")).collect()
}

fn sum() -> Combiner {
    Combiner::Builtin(ReductionOp::Sum, BasicType::from_handle(c::MPI_INT64_T).expect("a type"))
}

fn numbers(values: impl IntoIterator<Item = i64>) -> Bytes {
    values.into_iter().flat_map(i64::to_le_bytes).collect::<Vec<_>>().into()
}

fn vector_of(rank: u32, count: u32) -> Bytes {
    numbers((0..count).map(|at| i64::from(rank * 1000 + at)))
}

/// Returns the element-wise sum of the vectors of these ranks.
fn sums(ranks: std::ops::Range<u32>, count: u32) -> Bytes {
    numbers((0..count).map(|at| ranks.clone().map(|rank| i64::from(rank * 1000 + at)).sum()))
}

const SIZES: std::ops::RangeInclusive<u32> = 1..=17;

#[test]
fn no_rank_leaves_a_barrier_before_all_have_entered() {
    for size in SIZES {
        let entered = Arc::new(std::sync::atomic::AtomicU32::new(0));
        let seen = run_on_all_ranks(size, |peers| {
            let entered = entered.clone();
            async move {
                entered.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
                tree::barrier(&peers).await?;
                Ok(entered.load(std::sync::atomic::Ordering::SeqCst))
            }
        });
        assert!(seen.iter().all(|seen| *seen == size), "{size}: {seen:?}");
    }
}

#[test]
fn bcast_gather_and_scatter_work_for_any_root() {
    for (size, root) in SIZES.flat_map(|size| [(size, 0), (size, size - 1), (size, size / 2)]) {
        let results = run_on_all_ranks(size, move |peers| async move {
            let own = (peers.me == root).then(|| vector_of(root, 5));
            tree::bcast(&peers, root, own, 40).await
        });
        assert!(results.iter().all(|bytes| *bytes == vector_of(root, 5)), "{size} from {root}");
        let results = run_on_all_ranks(size, move |peers| async move {
            let own = vector_of(peers.me, 3);
            tree::gather(&peers, root, own, &vec![24; size as usize]).await
        });
        for (rank, blocks) in (0..).zip(results) {
            let expected = (0..size).map(|rank| vector_of(rank, 3)).collect::<Vec<_>>();
            assert_eq!(blocks, (rank == root).then_some(expected), "{size} to {root}");
        }
        let results = run_on_all_ranks(size, move |peers| async move {
            let own =
                (peers.me == root).then(|| (0..size).map(|rank| vector_of(rank, 3)).collect());
            tree::scatter(&peers, root, own, &vec![24; size as usize]).await
        });
        for (rank, block) in (0..).zip(results) {
            assert_eq!(block, vector_of(rank, 3), "{size} from {root}");
        }
    }
}

#[test]
fn allgather_and_alltoall_deliver_every_block() {
    for size in SIZES {
        let expected: Vec<_> = (0..size).map(|rank| vector_of(rank, rank)).collect();
        let results = run_on_all_ranks(size, move |peers| async move {
            let lens: Vec<_> = (0..u64::from(size)).map(|rank| rank * 8).collect();
            ring::allgather(&peers, vector_of(peers.me, peers.me), &lens).await
        });
        assert!(results.iter().all(|blocks| *blocks == expected), "{size}");
        let expected: Vec<_> = (0..size).map(|rank| vector_of(rank, 2)).collect();
        let results = run_on_all_ranks(size, move |peers| async move {
            ring::allgather_bruck(&peers, vector_of(peers.me, 2), &vec![16; size as usize]).await
        });
        assert!(results.iter().all(|blocks| *blocks == expected), "{size}");
        let results = run_on_all_ranks(size, move |peers| async move {
            let own = (0..size).map(|to| vector_of(peers.me * 20 + to, to % 3)).collect();
            let lens = vec![u64::from(peers.me % 3 * 8); size as usize];
            ring::alltoall(&peers, own, &lens).await
        });
        for (rank, blocks) in (0..).zip(results) {
            let expected: Vec<_> =
                (0..size).map(|from| vector_of(from * 20 + rank, rank % 3)).collect();
            assert_eq!(blocks, expected, "{size}");
        }
    }
}

#[test]
fn vectors_are_summed() {
    for size in SIZES {
        for count in [0, 1, 40] {
            let expected = sums(0..size, count);
            let results = run_on_all_ranks(size, move |peers| async move {
                tree::allreduce(&peers, vector_of(peers.me, count), &sum()).await
            });
            assert!(results.iter().all(|bytes| *bytes == expected), "{size} by doubling");
            let results = run_on_all_ranks(size, move |peers| async move {
                ring::allreduce(&peers, &vector_of(peers.me, count), &sum()).await
            });
            assert!(results.iter().all(|bytes| *bytes == expected), "{size} by pieces");
            let root = size / 3;
            let results = run_on_all_ranks(size, move |peers| async move {
                tree::reduce(&peers, root, vector_of(peers.me, count), &sum()).await
            });
            for (rank, bytes) in (0..).zip(results) {
                assert_eq!(bytes, (rank == root).then(|| expected.clone()), "{size} to {root}");
            }
            for exclusive in [false, true] {
                let results = run_on_all_ranks(size, move |peers| async move {
                    tree::scan(&peers, vector_of(peers.me, count), &sum(), exclusive).await
                });
                for (rank, bytes) in (0..).zip(results) {
                    let before = sums(0..rank + u32::from(!exclusive), count);
                    assert_eq!(bytes, (rank > 0 || !exclusive).then_some(before), "{size}");
                }
            }
        }
    }
}

#[test]
fn ranks_that_differ_in_length_get_an_error() {
    let results = run_on_all_ranks(2, |peers| async move {
        let own = vector_of(peers.me, 1 + peers.me);
        Ok(tree::allreduce(&peers, own, &sum()).await.err().and_then(|error| error.class()))
    });
    assert_eq!(results, [Some(c::MPI_ERR_TRUNCATE); 2]);
}
