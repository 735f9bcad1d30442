//! The shared files of a job with checkpoints. A real cluster stores them, so each node has its own
//! cache, and a restore keeps only what the checkpoint has flushed.

use std::sync::Arc;

use bytes::Bytes;
use faasm::files::{FileTrees, JobInput, TreeCheckpoints, TreeMount};
use faasm::id::{CallId, Name, NodeId};
use tokio::runtime::Handle;

use crate::cluster::Cluster;

pub(super) struct FileCluster {
    cluster: Cluster,
    nodes: usize,
    runtime: Handle,
}

/// The file tree of one attempt.
pub(super) struct AttemptFiles {
    /// One for each node.
    mounts: Vec<Arc<TreeMount>>,
    checkpoints: TreeCheckpoints,
}

impl FileCluster {
    pub fn start(nodes: usize, runtime: Handle) -> Self {
        let builder = Cluster::builder().nodes(nodes).options(|it| it.function.instances = 16);
        Self { cluster: runtime.block_on(builder.start()), nodes, runtime }
    }

    pub fn mount(&self, job: CallId, attempt: u32, saved: Option<&[u8]>) -> AttemptFiles {
        let (user, input) = (Name::new("tester").expect("a valid name"), JobInput::default());
        let trees = (0..self.nodes).map(|node| &self.cluster.node(node).handles().files);
        self.runtime.block_on(async {
            let mounts: Vec<_> =
                trees.map(|it| it.checkpointed_tree(&user, job, attempt)).collect();
            let started = TreeCheckpoints::start(mounts[0].clone(), &input, saved).await;
            AttemptFiles { mounts, checkpoints: started.expect("the files should be restored") }
        })
    }
}

impl Drop for FileCluster {
    fn drop(&mut self) {
        (0..self.nodes).for_each(|node| self.runtime.block_on(self.cluster.stop(node)));
    }
}

impl AttemptFiles {
    pub fn mount_on(&self, node: NodeId) -> Arc<TreeMount> {
        self.mounts[node.0 as usize - 1].clone()
    }

    pub async fn save(&self) -> Bytes {
        let checkpoint = self.checkpoints.capture().await.expect("the files should be saved");
        let bytes = checkpoint.bytes.clone();
        self.checkpoints.committed(checkpoint).await;
        bytes
    }
}
