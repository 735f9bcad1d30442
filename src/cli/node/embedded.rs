//! A cluster of one node inside this process, for `faasm run`, `faasm dev` and
//! `faasm node --temporary`.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::{Duration, Instant};

use faasm_config::{NodeConfig, NodeOptions};
use faasm_embedded::cache::{ScratchDirectory, artifact_cache_dir};
use faasm_node::Node;
use tokio::runtime::Runtime;

use super::directory::NodeDirectory;
use super::listen::ListenAddresses;
use super::{bootstrap, control_runtime, raise_file_limit};
use crate::GlobalArgs;
use crate::client::ClusterClient;
use crate::exit::{CliError, CliResult, file_error};
use crate::progress::Progress;

/// Generous, because the node only has to elect itself.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Short, because the node's data is discarded anyway.
const STOP_TIMEOUT: Duration = Duration::from_millis(200);

/// A node on free loopback ports. Its functions, state and files are deleted when this is dropped.
pub struct EmbeddedNode {
    running: Option<(Runtime, Node)>,
    address: SocketAddr,
    directory: ScratchDirectory,
}

impl EmbeddedNode {
    /// Starts the node and waits until it accepts calls. It serves endpoints at `web`, if given.
    pub fn start(web: Option<SocketAddr>) -> CliResult<Self> {
        let _progress = Progress::step("starting a node");
        let directory = ScratchDirectory::new()?;
        let free = Some(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into());
        let listen =
            ListenAddresses { http: free.clone(), quic: free, ..Default::default() }.resolve()?;
        let data_dir = directory.path().to_owned();
        let (cluster, node) =
            bootstrap::create_cluster(&NodeDirectory::new(&data_dir), "faasm", &listen)?;
        let mut options =
            NodeOptions { artifact_cache: Some(artifact_cache_dir()?), ..NodeOptions::default() };
        options.web.address = web;
        options.blobs.is_temporary = true;
        let config = NodeConfig { cluster, node, data_dir, options };
        raise_file_limit();
        let runtime = control_runtime()?;
        let node = runtime.block_on(Node::start(config));
        let node = node.map_err(|error| {
            CliError::local(format!("failed to start a temporary node: {error:#}"))
        })?;

        let client = ClusterClient::find(&globals(directory.path())?)?;
        let deadline = Instant::now() + READY_TIMEOUT;
        while let Err(error) = client.check_accepting() {
            if Instant::now() > deadline {
                let message = format!("the temporary node did not become ready: {error}");
                return Err(CliError::local(message));
            }
            runtime.block_on(async { tokio::time::sleep(POLL_INTERVAL).await });
        }
        Ok(Self { address: node.http(), running: Some((runtime, node)), directory })
    }

    /// The address of the HTTP API.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The data directory, through which clients find the node.
    pub fn data_dir(&self) -> &Path {
        self.directory.path()
    }

    /// The global flags that direct a command to this node.
    pub fn globals(&self) -> CliResult<GlobalArgs> {
        globals(self.data_dir())
    }
}

/// Also sets the token and the CA, because those in the environment belong to another cluster.
fn globals(data_dir: &Path) -> CliResult<GlobalArgs> {
    let node_dir = NodeDirectory::new(data_dir);
    let file = node_dir.admin_token();
    let token = std::fs::read_to_string(&file).map_err(file_error(&file))?;
    Ok(GlobalArgs {
        data_dir: Some(data_dir.to_owned()),
        token: Some(token.trim().to_owned()),
        ca: Some(node_dir.certs().join("ca.pem")),
        ..GlobalArgs::default()
    })
}

impl Drop for EmbeddedNode {
    fn drop(&mut self) {
        let Some((runtime, node)) = self.running.take() else { return };
        let stopping =
            async { tokio::time::timeout(STOP_TIMEOUT, node.stop(Duration::ZERO)).await };
        let _late = runtime.block_on(stopping);
        runtime.shutdown_background();
    }
}
