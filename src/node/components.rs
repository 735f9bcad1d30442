//! Starts the components of a node, and connects them to each other.

use std::sync::Arc;

use anyhow::Context;
use faasm_actor_store::ActorStore;
use faasm_actors::runtime::{ActorSetup, Actors};
use faasm_blobs::{BlobSetup, Blobs};
use faasm_call_service::{CallService, ShardCallStore};
use faasm_calls::Calls;
use faasm_calls::ports::CallPorts;
use faasm_config::{BlobOptions, HostPort, NodeConfig};
use faasm_consensus::{Consensus, ConsensusSetup, FirstStart};
use faasm_gc::{Collector, CollectorSetup};
use faasm_handles::NodeHandles;
use faasm_instance::{FunctionSetup, Functions};
use faasm_job_store::JobStore;
use faasm_jobs::CheckpointServices;
use faasm_memory::NodeMemory;
use faasm_monitor::otlp::OtlpExporter;
use faasm_monitor::{Monitor, MonitorSetup, SpanLog};
use faasm_mpi::engine::Worlds;
use faasm_net::Net;
use faasm_objects::{ActiveTreeFilter, ObjectSetup, Objects};
use faasm_redundancy::{Redundancy, RedundancySetup};
use faasm_scheduler::{MemoryStatus, Scheduler, SchedulerSetup};
use faasm_spill::SpillDirectory;
use faasm_state::{State, StateHistory, StateSetup, StateTrees};
use faasm_types::id::Incarnation;
use faasm_wire::calls::load::MAX_MODULES;
use faasm_wire::consensus::members::KeyHash;
use faasm_wire::objects::ObjectHolder;

use super::{
    BLOBS_DIR, COMPILED_DIR, KEYS_DIR, RAFT_DIR, SPILL_DIR, STATE_DIR, blob_location, bootstrap,
    disk_usage, memory, modules,
};
use crate::setup::WorkerDirectory;

async fn start_consensus(
    config: &NodeConfig,
    net: &Net,
    incarnation: Incarnation,
    http: &HostPort,
    key: KeyHash,
) -> anyhow::Result<Consensus> {
    let me = config.node;
    let is_founder = config.cluster.founders().contains(&me);
    let bootstrap_command =
        is_founder.then(|| bootstrap::command(&config.cluster, &config.certs_dir()));
    let start =
        if is_founder { FirstStart::Bootstrap(config.cluster.clone()) } else { FirstStart::Join };
    let setup = ConsensusSetup {
        me,
        incarnation,
        start,
        dir: config.data_dir.join(RAFT_DIR),
        http: http.to_string(),
        key: Some(key),
        bootstrap_command,
        options: config.options.consensus.clone(),
    };
    let consensus = Consensus::start(setup, net).await?;
    let keys = config.data_dir.join(KEYS_DIR);
    consensus.open_keyring(&keys).with_context(|| format!("failed to read {}", keys.display()))?;
    Ok(consensus)
}

async fn start_blobs(
    config: &NodeConfig,
    net: &Net,
    consensus: Consensus,
    memory: &NodeMemory,
) -> anyhow::Result<Blobs> {
    let transfer_bytes = memory.budgets.blob_transfers.limit();
    let members = consensus.clone();
    let placement = consensus.clone();
    let setup = BlobSetup {
        me: config.node,
        cluster: config.cluster.cluster_id().context("the cluster has no valid `id`")?,
        dir: config.data_dir.join(BLOBS_DIR),
        options: BlobOptions {
            transfer_bytes,
            is_cache: WorkerDirectory::is_one(&config.data_dir),
            ..config.options.blobs.clone()
        },
        bucket_transfers: memory.descriptors.bucket_transfers(),
        net: net.clone(),
        nodes: Arc::new(move || {
            members.members().into_iter().filter(|m| m.stores_data()).map(|m| m.node).collect()
        }),
        topology: Arc::new(move || placement.topology()),
    };
    let blobs = Blobs::start(setup).await?;
    blob_location::check_and_record(config, &consensus, &blobs).await?;
    Ok(blobs)
}

async fn start_scheduler(
    config: &NodeConfig,
    net: &Net,
    consensus: &Consensus,
    functions: &Functions,
    memory: &NodeMemory,
) -> anyhow::Result<Scheduler> {
    let objects = memory.budgets.objects.clone();
    let (loaded, instances, session) = (functions.clone(), functions.clone(), consensus.clone());
    let setup = SchedulerSetup {
        me: config.node,
        options: config.options.scheduler.clone(),
        workers: functions.workers(),
        capacity: functions.capacity(),
        net: net.clone(),
        modules: Arc::new(move || loaded.cached_modules(MAX_MODULES)),
        accepting: Arc::new(move || session.session_is_live()),
        version: consensus.cluster_version().clone(),
        memory: Arc::new(move || {
            let (limit, used) = (instances.memory_capacity(), instances.memory_used());
            // Objects are spilled as soon as an admitted call needs their memory.
            let available =
                (instances.memory_available() + objects.used()).min(limit.saturating_sub(used));
            MemoryStatus { limit, available, used, waiters: instances.memory_waiters() }
        }),
    };
    Scheduler::start(setup).await
}

/// Also returns the spill directory, which objects share with calls.
fn start_objects(
    config: &NodeConfig,
    net: &Net,
    consensus: &Consensus,
    memory: &NodeMemory,
    incarnation: Incarnation,
) -> anyhow::Result<(Objects, Arc<SpillDirectory>)> {
    let (dir, limit) = (config.data_dir.join(SPILL_DIR), config.options.calls.spill_bytes as u64);
    let spill = SpillDirectory::open(dir.clone(), limit, net.runtime().clone())
        .with_context(|| format!("failed to prepare {}", dir.display()))?;
    let spill = Arc::new(spill);
    let objects = Objects::start(ObjectSetup {
        me: ObjectHolder { node: config.node, incarnation },
        options: config.options.objects.clone(),
        net: net.clone(),
        consensus: consensus.clone(),
        memory: memory.budgets.objects.clone(),
        spill: spill.clone(),
    });
    Ok((objects, spill))
}

/// Holds the calls weakly, because they hold the objects.
fn active_trees(calls: &Arc<Calls>) -> ActiveTreeFilter {
    let calls = Arc::downgrade(calls);
    Box::new(move |roots| calls.upgrade().map_or_else(Vec::new, |calls| calls.active_trees(roots)))
}

fn start_functions(
    config: &NodeConfig,
    net: &Net,
    consensus: &Consensus,
    blobs: &Blobs,
    memory: &Arc<NodeMemory>,
) -> anyhow::Result<Functions> {
    let (dir, options, control) = (&config.data_dir, &config.options, net.runtime());
    let source = modules::RegistryModules::new(consensus.clone(), blobs.clone(), control.clone())
        .with_cache(options.artifact_cache.clone());
    let functions = Functions::start(FunctionSetup {
        options: options.function.clone(),
        memory: memory.clone(),
        dir: dir.join(COMPILED_DIR),
        source: Arc::new(source),
        control: control.clone(),
        imports: faasm_mpi::dispatch::link,
    })?;
    let packets = net.packet_receiver();
    functions.set_network_poller(Box::new(move |until, done| packets.receive_until(until, done)));
    Ok(functions)
}

async fn start_state(
    config: &NodeConfig,
    net: &Net,
    consensus: &Consensus,
    memory: &Arc<NodeMemory>,
    incarnation: Incarnation,
    history: StateHistory,
) -> anyhow::Result<State> {
    let setup = StateSetup {
        is_temporary: config.options.blobs.is_temporary,
        me: config.node,
        incarnation,
        dir: config.data_dir.join(STATE_DIR),
        history,
        options: config.options.state.clone(),
        memory: memory.clone(),
        net: net.clone(),
        consensus: consensus.clone(),
    };
    Ok(State::start(setup).await?)
}

async fn start_actors(
    config: &NodeConfig,
    net: &Net,
    store: ActorStore,
    service: &CallService,
    functions: Functions,
) -> anyhow::Result<Actors> {
    let CallService { calls, invoker, .. } = service.clone();
    let (options, net) = (config.options.actors.clone(), net.clone());
    Ok(Actors::start(ActorSetup { options, net, store, calls, invoker, functions }).await?)
}

pub(super) async fn start(
    config: &NodeConfig,
    net: Net,
    incarnation: Incarnation,
    http: &HostPort,
    key: KeyHash,
    history: StateHistory,
) -> anyhow::Result<(NodeHandles, Worlds)> {
    let (me, dir, options) = (config.node, &config.data_dir, &config.options);
    let (memory, control) = (memory::budgets(options)?, net.runtime().clone());
    let consensus = start_consensus(config, &net, incarnation, http, key).await?;
    let blobs = start_blobs(config, &net, consensus.clone(), &memory).await?;
    let (objects, spill) = start_objects(config, &net, &consensus, &memory, incarnation)?;
    let functions = start_functions(config, &net, &consensus, &blobs, &memory)?;
    let scheduler = start_scheduler(config, &net, &consensus, &functions, &memory).await?;
    let state = start_state(config, &net, &consensus, &memory, incarnation, history).await?;
    let redundancy = Redundancy::new(RedundancySetup {
        me,
        incarnation,
        data_dir: dir.clone(),
        zone: options.placement.zone.clone(),
        net: net.clone(),
        consensus: consensus.clone(),
        blobs: blobs.clone(),
        objects: objects.clone(),
        shards: super::shard_health::inspector(state.clone()),
    })?;
    let files = StateTrees::new(state.clone(), memory.budgets.files.clone())?;
    let worlds = Worlds::start(me, &net, functions.workers());
    let exporter = OtlpExporter::start(&options.monitor, &config.cluster.name, me, &control)?;
    let spans = SpanLog::new(memory.budgets.spans.limit() as usize, exporter);
    let checkpoints = CheckpointServices {
        store: JobStore::new(state.clone(), consensus.clone()),
        blobs: blobs.clone(),
        functions: functions.clone(),
        consensus: consensus.clone(),
        spill: spill.clone(),
    };
    let ports = CallPorts {
        me,
        incarnation,
        options: options.calls.clone(),
        memory: memory.clone(),
        scheduler: scheduler.clone(),
        net: Arc::new(net.clone()),
        consensus: Arc::new(consensus.clone()),
        instances: Arc::new(functions.clone()),
        state: Some(state.provider()),
        files: Some(files.clone()),
        spans: Some(spans.clone()),
        spill: Some(spill),
        objects: Some(objects.clone()),
        spawner: Box::new(move |task| drop(control.spawn(task))),
        random: Box::new(rand::random),
    };
    let store = Arc::new(ShardCallStore(state.clone()));
    let service = CallService::new(ports, Some(Arc::new(worlds.clone())), store, Some(checkpoints));
    objects.set_active_trees(active_trees(&service.calls));
    let actor_store = ActorStore::new(state.clone(), consensus.clone());
    let actors = start_actors(config, &net, actor_store, &service, functions.clone()).await?;
    let CallService { calls, jobs, records, invoker } = service;
    let monitor = Monitor::start(MonitorSetup {
        me,
        dir: dir.clone(),
        disk: disk_usage::meter(dir.clone(), blobs.clone(), consensus.clone()),
        net: net.clone(),
        scheduler: scheduler.clone(),
        finished: spans,
        active: calls.clone(),
        inspector: calls.clone(),
        named_resources: options.resources.clone(),
    })?;
    let collector = Collector::start(CollectorSetup {
        me,
        net: net.clone(),
        consensus: consensus.clone(),
        blobs: blobs.clone(),
        functions: functions.clone(),
        calls: calls.clone(),
        actors: actors.store().clone(),
        jobs: JobStore::new(state.clone(), consensus.clone()),
    });
    let handles = NodeHandles {
        redundancy,
        cluster: Arc::from(config.cluster.name.as_str()),
        node: me,
        incarnation,
        net,
        consensus,
        blobs,
        collector,
        functions,
        scheduler,
        state,
        files,
        objects,
        monitor,
        memory,
        calls,
        jobs,
        records,
        invoker,
        actors,
    };
    Ok((handles, worlds))
}
