//! Simulated clients. Each issues one request at a time, and retries it at any node that may be the
//! primary until it succeeds or times out.

use faasm_harness::Violation;
use faasm_types::id::NodeId;
use faasm_wire::state::shards::ShardId;
use rand::Rng;

use super::disk::SimAppend;
use super::world::{StateSimEvent, StateSimWorld};

/// In microseconds.
const RETRY_INTERVAL: u64 = 300_000;
const REQUEST_TIMEOUT: u64 = 15_000_000;

/// A request, which is identical in all its attempts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct SimRequest {
    pub client: usize,
    pub number: u32,
    pub shard: ShardId,
    pub is_read: bool,
    pub began: u64,
}

impl SimRequest {
    pub fn op(&self) -> SimAppend {
        (self.client as u32, self.number)
    }
}

/// A response: the shard's elements, up to the appended one for a write. `None` tells the client to
/// retry elsewhere.
#[derive(Debug, Clone)]
pub struct SimReply {
    pub request: SimRequest,
    pub answer: Option<Vec<SimAppend>>,
}

#[derive(Debug)]
pub struct SimClient {
    pub node: NodeId,
    /// Whether the client has stopped issuing new requests.
    pub stopped: bool,
    number: u32,
    pending: Option<SimRequest>,
}

impl SimClient {
    pub fn new(client_node: NodeId) -> Self {
        Self { node: client_node, stopped: false, number: 0, pending: None }
    }

    pub fn pending(&self) -> Option<&SimRequest> {
        self.pending.as_ref()
    }
}

impl StateSimWorld {
    pub fn on_client_timer(&mut self, at: usize) {
        self.schedule(self.now + RETRY_INTERVAL, StateSimEvent::Client(at));
        self.send_request(at);
    }

    /// Starts a new request, or retries the pending one.
    fn send_request(&mut self, at: usize) {
        let now = self.now;
        let shard = self.rng.random_range(0..self.table.shards.len());
        let is_read = self.rng.random_bool(0.3);
        let client = &mut self.clients[at];
        if client.pending.is_some_and(|pending| now > pending.began + REQUEST_TIMEOUT) {
            client.pending = None;
        }
        let fresh = client.pending.is_none();
        if fresh && !client.stopped {
            client.number += 1;
            let (number, began) = (client.number, self.now);
            let shard = ShardId(shard as u16);
            let request = SimRequest { client: at, number, shard, is_read, began };
            client.pending = Some(request);
            self.checks.on_request(request);
        }
        let (Some(request), client_node) = (client.pending, client.node) else { return };
        // The client's node may have a stale view of the primary.
        let process = self.nodes.get(&client_node).and_then(|node| node.process.as_ref());
        let known = process.and_then(|process| process.replicas.get(&request.shard)?.table());
        let known = known.or(self.table.shards.get(&request.shard)).map(|table| table.owner);
        let ids = self.ids();
        let any = ids[self.rng.random_range(0..ids.len())];
        let to = known.filter(|_| self.rng.random_bool(0.7)).unwrap_or(any);
        for at in self.network.arrivals(client_node, to, self.now, &mut self.rng) {
            self.schedule(at, StateSimEvent::Request(to, request));
        }
    }

    pub fn on_request(&mut self, id: NodeId, request: SimRequest) -> Result<(), Violation> {
        let shard = request.shard;
        let serving = self.process(id).and_then(|p| p.replicas.get(&shard)?.serving_epoch());
        let Some(epoch) = serving.filter(|_| self.session_is_live(id)) else {
            self.send_reply(id, request.client, SimReply { request, answer: None });
            return Ok(());
        };
        if !request.is_read {
            if !self.write(id, request)? {
                self.send_reply(id, request.client, SimReply { request, answer: None });
            }
            return Ok(());
        }
        let incarnation = self.process(id).map_or(0, |process| process.incarnation);
        if let Some(list) = self.store(id, shard).map(|store| store.live.values.list()) {
            self.schedule_soon(2_000, StateSimEvent::Read(id, incarnation, request, epoch, list));
        }
        Ok(())
    }

    /// Completes a read. The primary checks its epoch and session again before it responds.
    pub fn complete_read(
        &mut self,
        id: NodeId,
        request: SimRequest,
        epoch: u64,
        list: Vec<SimAppend>,
    ) -> Result<(), Violation> {
        let serving =
            self.process(id).and_then(|p| p.replicas.get(&request.shard)?.serving_epoch());
        let answer = match serving {
            Some(now) if now == epoch && self.session_is_live(id) => {
                self.checks.check_primary(request.shard, epoch, id)?;
                Some(list)
            }
            _ => None,
        };
        self.send_reply(id, request.client, SimReply { request, answer });
        Ok(())
    }

    pub fn on_reply(&mut self, at: usize, reply: SimReply) -> Result<(), Violation> {
        let client = &mut self.clients[at];
        if client.pending != Some(reply.request) {
            return Ok(());
        }
        let Some(list) = reply.answer else { return Ok(()) };
        client.pending = None;
        self.record((at, list.len()));
        self.checks.on_response(self.now, &reply.request, &list)?;
        self.send_request(at);
        Ok(())
    }
}
