//! The simulated network. Its links have a limited rate, and lose, delay and duplicate messages.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_harness::{NetworkDelays, SimNetwork};
use faasm_net::RequestError;
use faasm_types::id::NodeId;
use faasm_util::clock::{self, ExpiryTime};
use faasm_wire::state::replicas::ReplicaBatch;
use faasm_wire::state::{StateNodeRequest, StateNodeResponse};
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, StreamExt};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use tokio::sync::{Notify, oneshot, watch};

use super::executor::{SimExecutor, SimProcess};
use crate::ports::{PeerReply, PeerResult, StateNetwork};
use crate::serve::{ReplicaService, ShardService};

/// The size of a message without its body.
const HEADER_BYTES: usize = 200;
pub const FAST_RATE: u64 = 1 << 30;

/// The services of a running node.
pub struct SimEndpoint {
    pub process: Arc<SimProcess>,
    pub replicas: ReplicaService,
    pub shards: ShardService,
}

type Delivery = Box<dyn FnOnce() + Send>;

pub struct Links {
    pub faults: SimNetwork<NodeId>,
    /// In bytes per second.
    pub rate: u64,
    /// When each link has sent what it has queued, in microseconds.
    busy_until: BTreeMap<(NodeId, NodeId), u64>,
    in_flight: BTreeMap<(u64, u64), Delivery>,
    sent: u64,
    endpoints: BTreeMap<NodeId, Arc<SimEndpoint>>,
    rng: StdRng,
}

pub struct SimNet {
    executor: Arc<SimExecutor>,
    pub links: Mutex<Links>,
    has_sent: Notify,
    /// The number of each connection, from the point of view of its first node.
    connections: watch::Sender<BTreeMap<(NodeId, NodeId), u64>>,
}

impl SimNet {
    pub fn start(executor: &Arc<SimExecutor>) -> Arc<Self> {
        let delays = NetworkDelays {
            normal: 0..2_000,
            late: 2_000..1_500_000,
            duplicate: None,
            loopback: None,
            is_ordered: true,
        };
        let links = Links {
            faults: SimNetwork::new(delays),
            rate: FAST_RATE,
            busy_until: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            sent: 0,
            endpoints: BTreeMap::new(),
            rng: executor.fork_rng(),
        };
        let net = Arc::new(Self {
            executor: executor.clone(),
            links: Mutex::new(links),
            has_sent: Notify::new(),
            connections: watch::Sender::default(),
        });
        executor.spawn(None, net.clone().deliver());
        net
    }

    fn now_us(&self) -> u64 {
        self.executor.elapsed().as_micros() as u64
    }

    async fn deliver(self: Arc<Self>) {
        loop {
            let next = self.links.lock().in_flight.keys().next().map(|(at, _)| *at);
            match next.map(|at| at.saturating_sub(self.now_us())) {
                None => self.has_sent.notified().await,
                Some(0) => {
                    let due = self.links.lock().in_flight.pop_first();
                    due.into_iter().for_each(|(_, delivery)| delivery());
                }
                Some(us) => {
                    let _elapsed =
                        tokio::time::timeout(Duration::from_micros(us), self.has_sent.notified())
                            .await;
                }
            }
        }
    }

    /// Registers the services of a node's new process, or removes those of a dead one.
    pub fn set_endpoint(&self, node: NodeId, endpoint: Option<SimEndpoint>) {
        let old = match endpoint {
            Some(endpoint) => self.links.lock().endpoints.insert(node, Arc::new(endpoint)),
            None => self.links.lock().endpoints.remove(&node),
        };
        drop(old);
        self.update_connections();
    }

    /// Call this after links have been cut or healed.
    pub fn update_connections(&self) {
        let number = self.now_us();
        let links = self.links.lock();
        let nodes = || links.endpoints.keys().copied();
        let pairs = nodes().flat_map(|one| nodes().map(move |other| (one, other)));
        let connected =
            pairs.filter(|(one, other)| one != other && links.faults.is_connected(*one, *other));
        self.connections.send_modify(|known| {
            *known =
                connected.map(|pair| (pair, known.get(&pair).copied().unwrap_or(number))).collect();
        });
    }

    /// Drops what refers to the network.
    pub fn clear(&self) {
        let in_flight = std::mem::take(&mut self.links.lock().in_flight);
        let endpoints = std::mem::take(&mut self.links.lock().endpoints);
        drop((in_flight, endpoints));
    }

    fn endpoint(&self, node: NodeId) -> Option<Arc<SimEndpoint>> {
        self.links.lock().endpoints.get(&node).filter(|it| !it.process.is_dead()).cloned()
    }

    /// The arrival times of a message and its duplicates.
    fn arrivals(&self, from: NodeId, to: NodeId, bytes: usize) -> Vec<u64> {
        let now = self.now_us();
        let Links { faults, rate, busy_until, rng, .. } = &mut *self.links.lock();
        let busy = busy_until.entry((from, to)).or_default();
        *busy = now.max(*busy) + (bytes + HEADER_BYTES) as u64 * 1_000_000 / *rate;
        faults.arrivals(from, to, *busy, rng)
    }

    fn schedule(&self, at: u64, delivery: impl FnOnce() + Send + 'static) {
        let mut links = self.links.lock();
        links.sent += 1;
        let number = links.sent;
        links.in_flight.insert((at, number), Box::new(delivery));
        self.has_sent.notify_one();
    }
}

/// The network as one process sees it.
pub struct NodeNetwork {
    pub net: Arc<SimNet>,
    pub process: Arc<SimProcess>,
}

impl StateNetwork for NodeNetwork {
    fn send(&self, to: NodeId, batch: &ReplicaBatch, body: Bytes) {
        let from = self.process.node;
        let Some(endpoint) = self.net.endpoint(to).filter(|_| !self.process.is_dead()) else {
            return;
        };
        for at in self.net.arrivals(from, to, body.len()) {
            let (endpoint, batch, body) = (Arc::downgrade(&endpoint), batch.clone(), body.clone());
            self.net.schedule(at, move || {
                if let Some(endpoint) = endpoint.upgrade() {
                    endpoint.replicas.deliver(from, batch, &body).expect("a batch should be valid");
                }
            });
        }
    }

    fn request<'a>(
        &'a self,
        to: NodeId,
        request: &'a StateNodeRequest,
        body: Bytes,
        deadline: Instant,
    ) -> BoxFuture<'a, PeerResult> {
        Box::pin(async move {
            let from = self.process.node;
            let endpoint = self.net.endpoint(to).filter(|_| !self.process.is_dead());
            let endpoint = endpoint.as_ref().map(Arc::downgrade);
            let (sender, response) = oneshot::channel();
            // The sender is kept, so that a lost message ends in a timeout.
            let sender = Arc::new(Mutex::new(Some(sender)));
            if let Some(at) = self.net.arrivals(from, to, body.len()).first() {
                let (net, request, sender) = (self.net.clone(), request.clone(), sender.clone());
                self.net.schedule(*at, move || match endpoint.and_then(|it| it.upgrade()) {
                    Some(endpoint) => {
                        let reply = SimReply {
                            net,
                            from: endpoint.process.clone(),
                            to: from,
                            sender: Some(sender),
                        };
                        endpoint.shards.serve(from, request, body, Box::new(reply));
                    }
                    None => complete(&sender, Err(RequestError::Lost(to))),
                });
            }
            match tokio::time::timeout_at(clock::at(deadline), response).await {
                Ok(result) => result.expect("the sender is kept"),
                Err(_) => Err(RequestError::TimedOut(to)),
            }
        })
    }

    fn connections(&self) -> BoxStream<'static, BTreeMap<NodeId, u64>> {
        let me = self.process.node;
        let mut all = self.net.connections.subscribe();
        all.mark_changed();
        let changes = stream::unfold(all, move |mut all| async move {
            all.changed().await.ok()?;
            let current = all.borrow_and_update().clone();
            let own = current.into_iter().filter(|((from, _), _)| *from == me);
            Some((own.map(|((_, to), number)| (to, number)).collect(), all))
        });
        changes.boxed()
    }

    fn expiry_time(&self) -> ExpiryTime {
        ExpiryTime::at(self.net.now_us() / 1_000)
    }
}

type ResultSender = Arc<Mutex<Option<oneshot::Sender<PeerResult>>>>;

fn complete(sender: &ResultSender, result: PeerResult) {
    if let Some(sender) = sender.lock().take() {
        // Sending fails only if the requester has gone.
        let _ = sender.send(result);
    }
}

struct SimReply {
    net: Arc<SimNet>,
    from: Arc<SimProcess>,
    to: NodeId,
    sender: Option<ResultSender>,
}

impl SimReply {
    fn finish(&mut self, result: PeerResult, bytes: usize) {
        let Some(sender) = self.sender.take() else { return };
        let result =
            if self.from.is_dead() { Err(RequestError::Lost(self.from.node)) } else { result };
        if let Some(at) = self.net.arrivals(self.from.node, self.to, bytes).first() {
            self.net.schedule(*at, move || complete(&sender, result));
        }
    }
}

impl PeerReply for SimReply {
    fn send(mut self: Box<Self>, response: &StateNodeResponse, body: Bytes) {
        let bytes = body.len();
        self.finish(Ok((response.clone(), body.into())), bytes);
    }

    fn fail(mut self: Box<Self>, reason: &str) {
        self.finish(Err(RequestError::Failed(self.from.node, reason.into())), 0);
    }
}

impl Drop for SimReply {
    fn drop(&mut self) {
        self.finish(Err(RequestError::Failed(self.from.node, "the request was dropped".into())), 0);
    }
}
