//! A cluster of one node that runs in the background of another program.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use faasm_config::{NodeConfig, NodeOptions};
use tokio::runtime::Runtime;

use crate::Node;
use crate::process::{RunError, control_runtime, prepare_limits};
use crate::setup::{ListenAddresses, NodeDirectory, create_cluster};
use crate::thread_limit::check_threads;

/// Short, because the node's data is discarded anyway.
const STOP_TIMEOUT: Duration = Duration::from_millis(200);

/// A node on free loopback ports, which requires its token, and stops when this is dropped.
pub struct TemporaryNode {
    running: Option<(Runtime, Node)>,
    /// The address of the HTTP API.
    pub http: SocketAddr,
}

impl TemporaryNode {
    /// Creates a cluster with this admin token in an empty directory, and starts its node.
    pub fn start(dir: &Path, token: &str, mut options: NodeOptions) -> Result<Self, RunError> {
        prepare_limits()?;
        let free = Some(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into());
        let listen =
            ListenAddresses { http: free.clone(), quic: free, ..Default::default() }.resolve()?;
        let (cluster, node) = create_cluster(&NodeDirectory::new(dir), "faasm", &listen, token)?;
        options.blobs.is_temporary = true;
        // Every account of the machine can connect to a loopback port.
        options.gateway.require_token = true;
        options.web.admits_own_account = true;
        if options.function.workers > 0 {
            restrict_threads(&mut options);
        }
        let config = NodeConfig { cluster, node, data_dir: dir.to_owned(), options };
        check_threads(&config.options).map_err(|error| RunError::StartTemporary(error.into()))?;
        let runtime = control_runtime()?;
        let node = runtime.block_on(Node::start(config)).map_err(RunError::StartTemporary)?;
        Ok(Self { http: node.http(), running: Some((runtime, node)) })
    }
}

/// Sizes the node's other thread pools as on a machine with one core for each worker.
fn restrict_threads(options: &mut NodeOptions) {
    let cores = options.function.workers;
    faasm_util::cores::restrict(cores);
    options.net.executors = options.net.executor_count().min((cores / 2).max(1));
}

impl Drop for TemporaryNode {
    fn drop(&mut self) {
        let Some((runtime, node)) = self.running.take() else { return };
        let stopping =
            async { tokio::time::timeout(STOP_TIMEOUT, node.stop(Duration::ZERO)).await };
        let _late = runtime.block_on(stopping);
        runtime.shutdown_background();
    }
}
