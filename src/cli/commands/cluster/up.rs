//! `faasm cluster up`.

use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use clap::Args;
use faasm_config::{ClusterConfig, MAX_NODES, NodeOptions, OtlpEndpoint, parse_zone};
use faasm_node::access;
use faasm_telemetry::LogFormat;
use faasm_terminal::progress::Progress;
use faasm_types::id::NodeId;

use super::create::{self, NewClusterSpec};
use super::down::{self, remove_pid_file};
use super::node_process::{node_command, tail};
use super::{inherited_limits, open_mode, port_conflict, status, web, workers};
use crate::exit::{CliError, CliResult, file_error};
use crate::local::interrupt::InterruptSignal;
use crate::local::layout::ClusterDirectory;
use crate::local::process::{ProcessIdentity, RunningProcess};
use crate::{GlobalArgs, out};

/// The smallest cluster that tolerates a node failure.
const DEFAULT_NODES: usize = 3;
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long to wait for a killed node to release its resources; it has to unmap all its instances.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long nodes get to stop after a failed start.
const ABORT_GRACE: Duration = Duration::from_secs(5);
/// A disk with less free space counts as full, because a node writes more than this at startup.
const MIN_FREE_BYTES: u64 = 1 << 20;

/// Arguments of `faasm cluster up`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm cluster up
  faasm cluster up --nodes 1 --data-dir /tmp/one
  faasm cluster up --config cluster/local.toml
  faasm cluster up --nodes 6 --zones a,b,c
  faasm cluster up --workers 4
  faasm cluster up --web 8080

Nodes that are already running are not affected; only stopped nodes are started.
Clusters in different data directories are independent of each other.")]
pub struct UpArgs {
    /// Number of nodes in a new cluster [default: 3].
    #[arg(long, value_name = "N", conflicts_with = "config",
          value_parser = clap::value_parser!(u16).range(1..=MAX_NODES as i64))]
    nodes: Option<u16>,
    /// Number of worker nodes, which run calls but hold no data; saved for later starts. Another number
    /// starts or stops some [default: 0].
    #[arg(long, value_name = "N")]
    workers: Option<u8>,
    /// Zones of a new cluster, which are assigned to its nodes in turn [default: none].
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = parse_zone,
          conflicts_with = "config")]
    zones: Vec<String>,
    /// File with the nodes and addresses of a new cluster [default: pick free ports].
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// File with node settings, saved for later starts; `faasm settings` lists all settings.
    #[arg(long, value_name = "FILE")]
    options: Option<PathBuf>,
    /// Export traces to this OTLP/HTTP collector, such as localhost:4318; saved with the settings.
    #[arg(long, value_name = "URL")]
    otlp: Option<OtlpEndpoint>,
    /// Serve web endpoints, on consecutive ports from PORT or else on free ones; saved for later
    /// starts [default: on for a new cluster].
    #[arg(long, value_name = "PORT", num_args = 0..=1,
          value_parser = clap::value_parser!(u16).range(1..))]
    web: Option<Option<u16>>,
    /// Open no web listeners; saved for later starts.
    #[arg(long, conflicts_with = "web")]
    no_web: bool,
    /// Log format of the nodes.
    #[arg(long, value_name = "FORMAT", ignore_case = true, default_value_t)]
    log: LogFormat,
}

/// Starts the nodes that are not running, and waits until all nodes are ready.
pub fn run(globals: &GlobalArgs, layout: &ClusterDirectory, args: &UpArgs) -> CliResult<()> {
    let root = layout.root();
    check_access(layout)?;
    if let Some(warning) = access::root_warning(root) {
        out::note(format_args!("faasm: warning: {warning}"));
    }
    std::fs::create_dir_all(root).map_err(file_error(root))?;
    let _lock = layout.lock()?;
    let config = prepare(layout, args)?;
    if let Err(error) = faasm_node::make_private(root) {
        out::note(format_args!("faasm: warning: {error}"));
    }
    let before = status::inspect_all(layout, &config);
    let changes_web = args.web.is_some() || args.no_web;
    if (args.options.is_some() || args.otlp.is_some() || changes_web)
        && before.iter().any(|node| node.up)
    {
        out::note(
            "faasm: warning: running nodes keep their current settings until `faasm cluster down`",
        );
    }
    if let Some(count) = args.workers {
        if config.nodes.len() + usize::from(count) > MAX_NODES {
            return Err(CliError::usage(format!("a cluster can have at most {MAX_NODES} nodes")));
        }
        down::stop(&workers::surplus(layout, count), down::stop_timeout(layout));
        workers::save_count(layout, count)?;
    }
    let is_ready =
        |worker: &workers::LocalWorker| status::inspect_worker(layout, &config, worker).accepting;
    let has_workers = args.workers.is_none() && workers::list(layout)?.iter().all(is_ready);
    if has_workers && before.iter().all(status::LocalNodeStatus::is_settled) {
        if !globals.json {
            out::line("The cluster is already running.\n")?;
        }
        status::print(globals, layout, &config, &before)?;
        open_mode::warn(globals, layout, &before);
        return Ok(());
    }
    let interrupt = InterruptSignal::watch()?;
    let mut started = Vec::new();
    let nodes = wait_ready(layout, &config, args.log, &mut started, &interrupt);
    let nodes = nodes.inspect_err(|_| stop_started(layout, started))?;
    workers::start_missing(layout, &config, args.log, is_ready, &interrupt)?;
    status::print(globals, layout, &config, &nodes)?;
    inherited_limits::warn();
    open_mode::warn(globals, layout, &nodes);
    if globals.json { Ok(()) } else { out::line(super::next_steps::text(globals, root, &nodes)) }
}

/// Checks all nodes before any starts, so that the error has one remedy for the whole cluster.
fn check_access(layout: &ClusterDirectory) -> CliResult<()> {
    let root = layout.root();
    access::check_access(root, root).map_err(CliError::local)?;
    access::check_writable(&root.join("lock"), root).map_err(CliError::local)?;
    if !create::exists(&layout.config())? {
        return Ok(());
    }
    let nodes = layout.load()?.nodes.into_iter().map(|node| NodeId(node.id));
    for id in nodes.filter(|id| !layout.is_removed(*id)) {
        access::check_access(&layout.node(id), root).map_err(CliError::local)?;
        access::check_writable(&layout.log(id), root).map_err(CliError::local)?;
    }
    Ok(())
}

/// Loads the cluster, or creates it if there is none.
fn prepare(layout: &ClusterDirectory, args: &UpArgs) -> CliResult<ClusterConfig> {
    let (nodes, file) = (args.nodes.map(usize::from), args.config.as_deref());
    let exists = create::exists(&layout.config())?;
    if !exists {
        create::check_is_empty(layout)?;
    }
    if let Some(options) = &args.options {
        create::save_options(layout, options)?;
    }
    if let Some(collector) = &args.otlp {
        create::save_collector(layout, collector)?;
    }
    let config = if exists {
        let config = layout.load()?;
        create::check_matches(layout, &config, nodes, file)?;
        create::check_zones(layout, &config, &args.zones)?;
        config
    } else {
        let nodes = nodes.unwrap_or(DEFAULT_NODES);
        let spec = NewClusterSpec { name: "local", nodes, config: file, zones: &args.zones };
        create::create_cluster(layout, &spec)?
    };
    create::issue_certificates(layout, &config)?;
    let is_in_options =
        NodeOptions::load(&layout.options()).is_ok_and(|options| options.web.address.is_some());
    if args.no_web {
        web::disable(layout)?;
    } else if args.web.is_some() || !(exists || is_in_options) {
        web::enable(layout, &config, &workers::kept_addresses(layout)?, args.web.flatten())?;
    }
    Ok(config)
}

/// A node that this command started.
struct StartedNode {
    id: NodeId,
    child: Child,
    /// Captured before the child is reaped, while the pid cannot have been reused.
    process: Option<ProcessIdentity>,
    /// The length of the log before this start.
    log_offset: u64,
}

fn start_missing(
    layout: &ClusterDirectory,
    config: &ClusterConfig,
    log: LogFormat,
    started: &mut Vec<StartedNode>,
) -> CliResult<()> {
    for node in &config.nodes {
        let id = NodeId(node.id);
        if started.iter().any(|started| started.id == id) || layout.is_removed(id) {
            continue;
        }
        let before = ProcessIdentity::read(&layout.pid_file(id));
        if before.as_ref().and_then(ProcessIdentity::running).is_none() {
            if before.is_some_and(|before| !before.wait_released(Instant::now() + RELEASE_TIMEOUT))
            {
                let text = format!("the previous process of node {id} is still exiting; try again");
                return Err(CliError::local(text));
            }
            if status::inspect_node(layout, config, node, None).up {
                continue;
            }
            port_conflict::check_free(node)?;
            let web = web::address(layout, id)?;
            web.map_or(Ok(()), |address| port_conflict::check_web_free(id, address))?;
            // Record the node before anything else can fail, so that it is stopped on an error.
            started.push(start(layout, id, log, web)?);
            started.last().map_or(Ok(()), |node| write_pid_file(layout, node))?;
        }
    }
    Ok(())
}

/// Starts one node in its own process session.
fn start(
    layout: &ClusterDirectory,
    id: NodeId,
    format: LogFormat,
    web: Option<SocketAddr>,
) -> CliResult<StartedNode> {
    let dir = layout.node(id);
    std::fs::create_dir_all(&dir).map_err(file_error(&dir))?;
    let path = layout.log(id);
    let failed = |error| CliError::file(&path, &error);
    let log = File::options().create(true).append(true).open(&path).map_err(failed)?;
    let log_offset = log.metadata().map_err(failed)?.len();
    let mut command = node_command(layout, format)?;
    command.arg("--config").arg(layout.config());
    command.arg("--id").arg(id.to_string()).arg("--data-dir").arg(&dir);
    if let Some(address) = web {
        command.arg("--web").arg(address.to_string());
    }
    command.stdin(Stdio::null()).stdout(log.try_clone().map_err(failed)?).stderr(log);
    let child = command.spawn().map_err(file_error(command.get_program().as_ref()))?;
    let process = ProcessIdentity::from_pid(child.id());
    Ok(StartedNode { id, child, process, log_offset })
}

fn write_pid_file(layout: &ClusterDirectory, node: &StartedNode) -> CliResult<()> {
    match &node.process {
        Some(process) => process.write(&layout.pid_file(node.id)),
        None => Err(startup_error(layout, node)),
    }
}

/// Starts stopped nodes and waits until every node is ready, or until a started node exits. A node
/// that appeared to be running may just have been killed, so every iteration checks again for
/// stopped nodes.
fn wait_ready(
    layout: &ClusterDirectory,
    config: &ClusterConfig,
    log: LogFormat,
    started: &mut Vec<StartedNode>,
    interrupt: &InterruptSignal,
) -> CliResult<Vec<status::LocalNodeStatus>> {
    let deadline = Instant::now() + READY_TIMEOUT;
    let progress = Progress::step("starting the nodes");
    loop {
        start_missing(layout, config, log, started)?;
        for node in started.iter_mut() {
            let exit_status = node.child.try_wait();
            if !matches!(exit_status, Ok(None)) && !layout.is_removed(node.id) {
                return Err(startup_error(layout, node));
            }
        }
        let nodes = status::inspect_all(layout, config);
        if nodes.iter().all(status::LocalNodeStatus::is_settled) {
            return Ok(nodes);
        }
        // Stopping such nodes again would only keep them from becoming ready.
        if nodes.iter().all(status::LocalNodeStatus::is_usable)
            && (Instant::now() > deadline || nodes.iter().any(|node| node.needs_operator()))
        {
            drop(progress);
            out::note(format!("faasm: warning: {}", status::why_not_ready(&nodes)));
            return Ok(nodes);
        }
        progress.set_text(progress_message(&nodes));
        if Instant::now() > deadline {
            return Err(not_ready_error(layout, config, &nodes));
        }
        if interrupt.wait(POLL_INTERVAL) {
            let message = "interrupted; stopped the nodes that this command had started";
            return Err(CliError::local(message));
        }
    }
}

/// The progress message for a cluster that is not ready yet.
fn progress_message(nodes: &[status::LocalNodeStatus]) -> String {
    if !nodes.iter().any(|node| node.leader) {
        return "waiting for leader election".to_owned();
    }
    let pending: Vec<_> =
        nodes.iter().filter(|node| !node.is_settled()).map(|node| &*node.node).collect();
    format!("waiting for {} to be ready", pending.join(", "))
}

/// Stops the nodes that this command started.
fn stop_started(layout: &ClusterDirectory, started: Vec<StartedNode>) {
    let find = |node: &StartedNode| node.process.as_ref()?.running();
    let running: Vec<Option<RunningProcess>> = started.iter().map(find).collect();
    down::stop(&running, ABORT_GRACE);
    for mut node in started {
        // Both can fail only if the node is already gone.
        let _gone = node.child.try_wait().is_ok();
        let _forgotten = remove_pid_file(layout, node.id).is_ok();
    }
}

fn startup_error(layout: &ClusterDirectory, node: &StartedNode) -> CliError {
    let (id, path) = (node.id, layout.log(node.id));
    let (path, tail) = (path.display(), tail(&path, node.log_offset));
    let full = disk_full_hint(layout.root());
    CliError::local(format!("node {id} exited during startup{full}; last lines of {path}:\n{tail}"))
}

/// A suffix for an error message if the disk is full, in which case the log may be empty.
fn disk_full_hint(dir: &Path) -> String {
    match rustix::fs::statvfs(dir) {
        Ok(disk) if disk.f_bavail.saturating_mul(disk.f_frsize) < MIN_FREE_BYTES => {
            format!(" (the disk that holds {} is full; free some space)", dir.display())
        }
        _ => String::new(),
    }
}

fn not_ready_error(
    layout: &ClusterDirectory,
    config: &ClusterConfig,
    nodes: &[status::LocalNodeStatus],
) -> CliError {
    let missing = config.nodes.iter().zip(nodes).filter(|(_, node)| !node.is_settled());
    let full = disk_full_hint(layout.root());
    let mut message = format!("nodes not ready within {} s{full}:", READY_TIMEOUT.as_secs());
    for (address, _) in missing {
        let id = NodeId(address.id);
        let path = layout.log(id);
        let tail = tail(&path, 0);
        message.push_str(&format!("\n{id}, last lines of {}:\n{tail}", path.display()));
    }
    CliError::local(message)
}
