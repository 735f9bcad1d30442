//! Jobs whose ranks spawn in a loop while a node is lost. The MPI engine is replaced by a record of
//! the announcements that each node has received.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::ops::Range;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use faasm_instance::checkpoint::{RankSaver, SaveError, SavedMpi};
use faasm_instance::ranks::{ProcessManager, RankProbe};
use faasm_instance::{
    AttachedRank, CallControl, CallTask, InstanceState, RankProvider, TaskOutcome,
};
use faasm_jobs::JobSpec;
use faasm_records::InvokeRequest;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{CallId, FunctionKey};
use faasm_wire::calls::CallTimes;
use faasm_wire::jobs::SentTraffic;
use faasm_wire::mpi::processes::{
    GroupOffer, JobExpansion, ProcessOptions, ProcessRequest, SpawnCommand, SpawnRequest,
};
use faasm_wire::mpi::{RankAssignment, WorldId};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use super::durable_calls::{on_node, on_three_nodes, request};
use super::invariants::nothing_leaks;

const SPAWNS: usize = 20;
const CHILD_RUN_TIME: Duration = Duration::from_millis(20);

/// The ranks that have been announced to one node and have not started.
#[derive(Default)]
pub struct SimWorlds(Mutex<BTreeSet<(WorldId, u32)>>);

/// The state of a simulated rank. Only initial ranks have a manager, and spawn.
struct SimRank(Option<Arc<dyn ProcessManager>>);

struct NoSaver;

impl RankSaver for NoSaver {
    fn save<'a>(&self, _: &'a mut InstanceState) -> BoxFuture<'a, Result<SavedMpi, SaveError>> {
        unreachable!("a simulated rank has no instance")
    }

    fn restore<'a>(
        &self,
        _: &'a mut InstanceState,
        _: Bytes,
    ) -> BoxFuture<'a, Result<(), CallError>> {
        unreachable!("a simulated rank has no instance")
    }
}

struct SilentProbe;

impl RankProbe for SilentProbe {
    fn sent_traffic(&self) -> Vec<SentTraffic> {
        Vec::new()
    }

    fn blocked_in(&self) -> Option<&'static str> {
        None
    }
}

impl RankProvider for SimWorlds {
    fn attach_rank(
        &self,
        assignment: &RankAssignment,
        _: &Arc<CallControl>,
        manager: Arc<dyn ProcessManager>,
    ) -> Result<(Box<AttachedRank>, Arc<dyn RankProbe>), CallError> {
        let world = WorldId { world: assignment.world, attempt: assignment.attempt };
        let is_initial = assignment.spawned.is_none();
        if !is_initial && !self.0.lock().remove(&(world, assignment.job_rank())) {
            return Err(CallError::new(Errno::Io, "the rank started twice, or unannounced"));
        }
        let rank = Box::new(SimRank(is_initial.then_some(manager)));
        let attached = AttachedRank {
            rank,
            local_ranks: 1,
            module_file: None,
            pause: None,
            saver: &NoSaver,
            gate: None,
        };
        Ok((Box::new(attached), Arc::new(SilentProbe)))
    }

    fn expand(&self, job: CallId, expansion: &JobExpansion) -> Result<(), CallError> {
        assert!(expansion.is_valid(), "the launcher sent {expansion:?}");
        let world = WorldId { world: job, attempt: expansion.attempt };
        let added = (expansion.first..).take(expansion.added.len());
        self.0.lock().extend(added.map(|rank| (world, rank)));
        Ok(())
    }

    fn withdraw(&self, world: WorldId, ranks: Range<u32>) {
        self.0.lock().retain(|(other, rank)| *other != world || !ranks.contains(rank));
    }
}

/// Runs a task that is a rank.
pub async fn run_rank(task: CallTask) {
    let CallTask { rank, control, host, done, .. } = task;
    let attached = rank.expect("it is a rank").downcast::<AttachedRank>().expect("it is attached");
    let SimRank(manager) = *attached.rank.downcast::<SimRank>().expect("it is simulated");
    host.on_started();
    host.on_blocked();
    let mut program = Box::pin(rank_program(manager));
    let result = poll_fn(|cx| match control.poll_terminated(cx) {
        Some(reason) => Poll::Ready(Err(reason.error())),
        None => program.as_mut().poll(cx),
    })
    .await;
    drop(program);
    let times = CallTimes { accepted_us: 0, started_us: 1, ended_us: 2 };
    done(TaskOutcome { result, output: Bytes::new(), log: Bytes::new(), times });
}

async fn rank_program(manager: Option<Arc<dyn ProcessManager>>) -> Result<u8, CallError> {
    let Some(manager) = manager else {
        tokio::time::sleep(CHILD_RUN_TIME).await;
        return Ok(0);
    };
    let (name, directory) = ("once".to_owned(), "/".to_owned());
    let command = SpawnCommand {
        process: ProcessOptions { name, module: None, directory, info: Vec::new() },
        args: Vec::new(),
        sizes: vec![3],
        hosts: Vec::new(),
        map_by_node: Some(true),
    };
    let parents = GroupOffer { context: 2, members: vec![0] };
    let spawn = SpawnRequest { parents, commands: vec![command], timeout_ms: 20_000 };
    for _ in 0..SPAWNS {
        let spawned = manager.request(ProcessRequest::Spawn(spawn.clone()), None).await;
        spawned.map_err(|error| CallError::new(Errno::Failed, error.to_string()))?;
    }
    Ok(0)
}

/// Runs a job that spawns, and restarts a node after a delay. Returns the job's result, or `None`
/// if that node was its launcher.
fn run_job(function: &str, restart: Option<(usize, Duration)>) -> Option<Result<u8, Errno>> {
    let mut result = None;
    let outcome = &mut result;
    on_three_nodes(|world, nodes| async move {
        let key = FunctionKey::new("alice", function).unwrap();
        let (job, timeout) = (Some(JobSpec::with_ranks(2)), Some(Duration::from_secs(120)));
        let request = InvokeRequest { key, job, timeout, idempotency: None, ..request() };
        let finished = on_node(&nodes[0], |service| async move {
            let finished = service.invoker.invoke(request).await.expect("the job is admitted");
            finished.result.map_err(|error| error.code)
        });
        if let Some((victim, delay)) = restart {
            tokio::time::sleep(delay).await;
            world.kill(nodes[victim].process.node);
            world.start(nodes[victim].process.node);
        }
        *outcome = finished.await;
        tokio::time::sleep(Duration::from_secs(30)).await;
        let alive: Vec<_> = world.state().nodes.values().cloned().collect();
        for node in alive {
            assert_eq!(nothing_leaks::check(&node), Ok(()), "after {restart:?}");
        }
    });
    result
}

#[test]
fn concurrent_spawns_start_each_rank_once_and_leak_nothing() {
    assert_eq!(run_job("once", None), Some(Ok(0)));
}

#[test]
fn a_job_that_loses_a_node_during_spawns_is_retried_and_leaks_nothing() {
    for delay_ms in (1..200).step_by(13) {
        for victim in 0..3 {
            let restart = Some((victim, Duration::from_millis(delay_ms)));
            let result = run_job("again", restart);
            let is_expected = result == Some(Ok(0)) || (victim == 0 && result.is_none());
            assert!(is_expected, "{result:?} after {restart:?}");
        }
    }
}
