//! An in-process cluster of blob stores. Nodes can be killed, restarted, or replaced by scripts
//! that misbehave.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_config::BlobOptions;
use faasm_net::{Peer, PeerStatus, PeerTable, RequestError, SendError};
use faasm_types::id::{BlobHash, Incarnation, NodeId};
use faasm_wire::blobs::{BlobBulk, HaveBlobs, MissingBlobs};
use faasm_wire::encode;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::disk::{BlobDisk, WriteDurability};
use crate::members::BlobMembers;
use crate::remote::{BlobSink, RemoteBlobs, RemoteStream};
use crate::serve::BlobServer;
use crate::store::BlobStore;
use crate::transfer_error::TransferError;
use crate::{BlobBackend, Blobs};

/// How a misbehaving node handles a stream.
pub type StreamScript = Arc<dyn Fn(BlobBulk, RemoteStream) -> BoxFuture<'static, ()> + Send + Sync>;

#[derive(Clone)]
enum FabricNode {
    Up(BlobServer),
    Scripted(StreamScript),
}

#[derive(Default)]
struct FabricWires {
    nodes: BTreeMap<NodeId, FabricNode>,
    links: u64,
    peers: BTreeMap<NodeId, watch::Sender<Arc<PeerTable>>>,
}

/// The wires between the stores. Cheap to clone.
#[derive(Clone, Default)]
pub struct TestFabric {
    wires: Arc<Mutex<FabricWires>>,
}

impl TestFabric {
    fn set(&self, id: NodeId, node: Option<FabricNode>) {
        let mut wires = self.wires.lock();
        wires.links += 1;
        let link = wires.links;
        let status = status(id, node.as_ref().map(|_| link));
        match node {
            Some(node) => wires.nodes.insert(id, node),
            None => wires.nodes.remove(&id),
        };
        for (at, peers) in &wires.peers {
            if *at != id {
                peers.send_modify(|table| {
                    Arc::make_mut(table).insert(id, status.clone());
                });
            }
        }
    }

    /// Puts a misbehaving node in the place of `id`.
    pub fn script(&self, id: NodeId, script: StreamScript) {
        self.set(id, Some(FabricNode::Scripted(script)));
    }

    /// Runs `before` ahead of each stream that a running node is given.
    pub fn intercept<F>(&self, id: NodeId, before: impl Fn() -> F + Send + Sync + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let Ok(FabricNode::Up(server)) = self.node(id) else { panic!("{id} is not up") };
        self.script(
            id,
            Arc::new(move |request, stream| {
                let (server, before) = (server.clone(), before());
                Box::pin(async move {
                    before.await;
                    server.accept(id, &encode(&request), stream).unwrap();
                })
            }),
        );
    }

    /// Breaks the streams that a running node is given, until the gate is open.
    pub fn gate(&self, id: NodeId, open: Arc<AtomicBool>) {
        let Ok(FabricNode::Up(server)) = self.node(id) else { panic!("{id} is not up") };
        let script: StreamScript = Arc::new(move |request, stream| {
            if open.load(Ordering::SeqCst) {
                server.accept(id, &encode(&request), stream).unwrap();
            }
            Box::pin(std::future::ready(()))
        });
        self.script(id, script);
    }

    fn node(&self, id: NodeId) -> Result<FabricNode, TransferError> {
        let node = self.wires.lock().nodes.get(&id).cloned();
        node.ok_or_else(|| RequestError::Send(SendError::Down(id, "killed".to_owned())).into())
    }
}

fn status(id: NodeId, link: Option<u64>) -> PeerStatus {
    let up = link.map(|link| Peer { node: id, incarnation: Incarnation(1), link });
    PeerStatus { up, since: Instant::now(), rtt: None, last_error: None }
}

impl BlobSink for tokio::io::DuplexStream {}

/// Two ends of one stream.
pub fn pipe() -> (RemoteStream, RemoteStream) {
    let (to, from_there) = tokio::io::duplex(64 << 10);
    let (back, from_here) = tokio::io::duplex(64 << 10);
    let here = RemoteStream { send: Box::new(to), recv: Box::new(from_here) };
    (here, RemoteStream { send: Box::new(back), recv: Box::new(from_there) })
}

struct FabricPort {
    me: NodeId,
    fabric: TestFabric,
}

impl RemoteBlobs for FabricPort {
    fn open(
        &self,
        to: NodeId,
        request: BlobBulk,
        _deadline: Instant,
    ) -> BoxFuture<'_, Result<RemoteStream, TransferError>> {
        Box::pin(async move {
            let (here, there) = pipe();
            match self.fabric.node(to)? {
                FabricNode::Up(server) => server.accept(self.me, &encode(&request), there)?,
                FabricNode::Scripted(script) => drop(tokio::spawn(script(request, there))),
            }
            Ok(here)
        })
    }

    fn lacking(
        &self,
        of: NodeId,
        hashes: Vec<BlobHash>,
        _deadline: Instant,
    ) -> BoxFuture<'_, Result<Vec<BlobHash>, TransferError>> {
        Box::pin(async move {
            let FabricNode::Up(server) = self.fabric.node(of)? else {
                return Err(RequestError::Failed(of, "scripted".to_owned()).into());
            };
            let MissingBlobs(lacking) = server.lacking(&encode(&HaveBlobs(hashes)))?;
            Ok(lacking)
        })
    }

    fn peers(&self) -> watch::Receiver<Arc<PeerTable>> {
        let mut wires = self.fabric.wires.lock();
        let FabricWires { nodes, peers, links } = &mut *wires;
        let table = || {
            let others = nodes.keys().filter(|id| **id != self.me);
            others.map(|id| (*id, status(*id, Some(*links)))).collect()
        };
        let peers = peers.entry(self.me).or_insert_with(|| watch::Sender::new(Arc::new(table())));
        peers.subscribe()
    }
}

impl Blobs {
    /// The nodes that should store a blob.
    pub fn targets(&self, hash: &BlobHash) -> Vec<NodeId> {
        let BlobBackend::Nodes(store, _) = &self.backend else { panic!("not on nodes") };
        store.members.targets(hash)
    }
}

/// Some nodes, all in this process.
pub struct FabricCluster {
    pub fabric: TestFabric,
    pub blobs: BTreeMap<NodeId, Blobs>,
    /// The members, as all nodes know them at once.
    pub members: Arc<Mutex<Vec<NodeId>>>,
    options: BlobOptions,
    dir: TempDir,
}

impl FabricCluster {
    /// `count` nodes, n1 first.
    pub async fn start(count: u64) -> Self {
        Self::with_options(count, BlobOptions::default()).await
    }

    pub async fn with_options(count: u64, options: BlobOptions) -> Self {
        Self::with_blobs(count, options, &[]).await
    }

    /// Starts nodes that already have `blobs` on their disks, for tests that damage the files.
    /// After a put, the first repair round could write a replica again and so undo the damage.
    pub async fn with_blobs(count: u64, options: BlobOptions, blobs: &[&Bytes]) -> Self {
        let mut cluster = Self {
            fabric: TestFabric::default(),
            blobs: BTreeMap::new(),
            members: Arc::new(Mutex::new((1..=count).map(NodeId).collect())),
            options,
            dir: tempfile::tempdir().unwrap(),
        };
        for id in 1..=count {
            for &bytes in blobs {
                let dir = cluster.dir(NodeId(id));
                let (disk, _) = BlobDisk::open(dir, 0, Handle::current()).await.unwrap();
                let hash = BlobHash::of(bytes);
                disk.write(&hash, bytes.clone(), WriteDurability::Synced).await.unwrap();
            }
            cluster.up(NodeId(id)).await;
        }
        cluster
    }

    /// Starts a node on the directory it had.
    pub async fn up(&mut self, me: NodeId) {
        let list = self.members.clone();
        let nodes = Arc::new(move || list.lock().clone());
        let members = BlobMembers::new(me, self.options.copies, nodes, Arc::new(Arc::default));
        let port = Arc::new(FabricPort { me, fabric: self.fabric.clone() });
        let store = BlobStore::start(members, self.dir(me), &self.options, port, Handle::current())
            .await
            .unwrap();
        let server = BlobServer::new(store.local.clone(), Duration::from_secs(5));
        let blobs = Blobs::with_store(store, server.clone(), &self.options).await.unwrap();
        self.blobs.insert(me, blobs);
        self.fabric.set(me, Some(FabricNode::Up(server)));
    }

    /// Takes a node away, as if it were killed.
    pub async fn down(&mut self, id: NodeId) {
        self.fabric.set(id, None);
        if let Some(blobs) = self.blobs.remove(&id) {
            blobs.stop(Duration::from_secs(5)).await;
        }
    }

    /// A node's directory.
    pub fn dir(&self, id: NodeId) -> PathBuf {
        self.dir.path().join(id.to_string())
    }

    /// The file of a blob at a node.
    pub fn file(&self, id: NodeId, hash: &BlobHash) -> PathBuf {
        let name = hash.to_string();
        self.dir(id).join(&name[..1]).join(name)
    }

    pub fn store(&self, id: NodeId) -> &Arc<BlobStore> {
        let BlobBackend::Nodes(store, _) = &self.blobs[&id].backend else { panic!("not on nodes") };
        store
    }

    /// Whether a node has a blob.
    pub fn has(&self, id: NodeId, hash: &BlobHash) -> bool {
        self.store(id).local.len_of(hash).is_some()
    }

    /// Stores through one node and waits until all its targets have it.
    pub async fn put_everywhere(&self, through: NodeId, bytes: &Bytes) -> BlobHash {
        let hash = self.blobs[&through].put(bytes.clone(), soon()).await.unwrap();
        let targets = self.blobs[&through].targets(&hash);
        until("all targets have the blob", || targets.iter().all(|n| self.has(*n, &hash))).await;
        hash
    }
}

/// A deadline that no test reaches unless something hangs.
pub fn soon() -> Instant {
    Instant::now() + Duration::from_secs(20)
}

/// Test data that differs for every seed.
pub fn blob(seed: u8, len: usize) -> Bytes {
    (0..len).map(|i| (i as u8).wrapping_mul(31) ^ seed).collect()
}

/// Waits for a condition, which `what` describes.
pub async fn until(what: &str, condition: impl Fn() -> bool) {
    let deadline = soon();
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}
