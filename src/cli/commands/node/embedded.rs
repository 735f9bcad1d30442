//! A cluster of one node inside this process, for `faasm run`, `faasm dev` and
//! `faasm node --temporary`.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use faasm_config::{NodeOptions, certs_dir};
use faasm_embedded::cache::{ScratchDirectory, artifact_cache_dir};
use faasm_node::TemporaryNode;
use faasm_terminal::progress::Progress;

use crate::GlobalArgs;
use crate::client::ClusterClient;
use crate::exit::{CliError, CliResult};
use crate::process_limits::exit_when_cpu_time_is_used_up;

/// Generous, because the node only has to elect itself.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Sets `function.workers`, since a temporary node has no settings file.
const WORKERS_VARIABLE: &str = "FAASM_TEMPORARY_WORKERS";
/// Each worker is a thread.
const MAX_WORKERS: usize = 1024;

/// A node on free loopback ports. Its functions, state and files are deleted when this is dropped.
pub struct EmbeddedNode {
    /// The global options that direct a command to this node.
    pub globals: GlobalArgs,
    /// Dropped before its directory.
    node: TemporaryNode,
    directory: ScratchDirectory,
}

impl EmbeddedNode {
    /// Starts the node and waits until it accepts calls. It serves endpoints at `web`, if given.
    pub fn start(web: Option<SocketAddr>) -> CliResult<Self> {
        exit_when_cpu_time_is_used_up()?;
        let _progress = Progress::step("starting a node");
        let directory = ScratchDirectory::new()?;
        let mut options =
            NodeOptions { artifact_cache: Some(artifact_cache_dir()?), ..NodeOptions::default() };
        options.web.address = web;
        if let Some(workers) = requested_workers()? {
            options.function.workers = workers;
        }
        let token = faasm_wire::users::token::generate();
        let node = TemporaryNode::start(directory.path(), &token, options)?;
        // The token and the CA in the environment belong to another cluster.
        let globals = GlobalArgs {
            data_dir: Some(directory.path().to_owned()),
            token: Some(token),
            ca: Some(certs_dir(directory.path()).join("ca.pem")),
            ..GlobalArgs::default()
        };
        let client = ClusterClient::find(&globals)?;
        let deadline = Instant::now() + READY_TIMEOUT;
        while let Err(error) = client.check_accepting() {
            if Instant::now() > deadline {
                let message = format!("the temporary node did not become ready: {error}");
                return Err(CliError::local(message));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(Self { globals, node, directory })
    }

    /// The address of the HTTP API.
    pub fn address(&self) -> SocketAddr {
        self.node.http
    }

    /// The data directory, through which clients find the node.
    pub fn data_dir(&self) -> &Path {
        self.directory.path()
    }
}

fn requested_workers() -> CliResult<Option<usize>> {
    let Some(text) = std::env::var_os(WORKERS_VARIABLE) else { return Ok(None) };
    match text.to_string_lossy().parse() {
        Ok(workers @ 1..=MAX_WORKERS) => Ok(Some(workers)),
        _ => Err(CliError::usage(format!("{WORKERS_VARIABLE} must be from 1 to {MAX_WORKERS}"))),
    }
}
