//! Simulated clients. Each issues one request at a time, and retries it at any node that may be the
//! primary until it succeeds or times out.

use rand::Rng;

use super::disk::SimAppend;
use super::world::{StateSimEvent, StateSimWorld};
use crate::id::NodeId;
use crate::wire::shards::ShardId;

/// In microseconds.
const AGAIN: u64 = 300_000;
const PATIENCE: u64 = 15_000_000;

/// A request, which is identical in all its attempts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct SimRequest {
    pub client: usize,
    pub number: u32,
    pub shard: ShardId,
    pub reads: bool,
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
    pub home: NodeId,
    /// Whether the client has stopped issuing new requests.
    pub rests: bool,
    number: u32,
    open: Option<SimRequest>,
}

impl SimClient {
    pub fn new(home: NodeId) -> Self {
        Self { home, rests: false, number: 0, open: None }
    }

    pub fn open(&self) -> Option<&SimRequest> {
        self.open.as_ref()
    }
}

impl StateSimWorld {
    pub fn client(&mut self, at: usize) {
        self.plan(self.now + AGAIN, StateSimEvent::Client(at));
        self.act(at);
    }

    /// Starts a new request, or retries the pending one.
    fn act(&mut self, at: usize) {
        let now = self.now;
        let shard = self.rng.random_range(0..self.table.shards.len());
        let reads = self.rng.random_bool(0.3);
        let client = &mut self.clients[at];
        if client.open.is_some_and(|open| now > open.began + PATIENCE) {
            client.open = None;
        }
        let fresh = client.open.is_none();
        if fresh && !client.rests {
            client.number += 1;
            let (number, began) = (client.number, self.now);
            let shard = ShardId(shard as u16);
            let request = SimRequest { client: at, number, shard, reads, began };
            client.open = Some(request);
            self.checks.begins(request);
        }
        let (Some(request), home) = (client.open, client.home) else { return };
        // The client's node may have a stale view of the primary.
        let process = self.nodes.get(&home).and_then(|node| node.process.as_ref());
        let known = process.and_then(|process| process.replicas.get(&request.shard)?.table());
        let known = known.or(self.table.shards.get(&request.shard)).map(|table| table.owner);
        let ids = self.ids();
        let any = ids[self.rng.random_range(0..ids.len())];
        let to = known.filter(|_| self.rng.random_bool(0.7)).unwrap_or(any);
        for at in self.network.arrivals(home, to, self.now, &mut self.rng) {
            self.plan(at, StateSimEvent::Request(to, request));
        }
    }

    pub fn request(&mut self, id: NodeId, request: SimRequest) -> Result<(), String> {
        let shard = request.shard;
        let serving = self.process(id).and_then(|p| p.replicas.get(&shard)?.serving());
        let Some(epoch) = serving.filter(|_| self.session_is_live(id)) else {
            self.answer(id, request.client, SimReply { request, answer: None });
            return Ok(());
        };
        if !request.reads {
            if !self.write(id, request)? {
                self.answer(id, request.client, SimReply { request, answer: None });
            }
            return Ok(());
        }
        let life = self.process(id).map_or(0, |process| process.life);
        if let Some(list) = self.store(id, shard).map(|store| store.live.values.list()) {
            self.soon(2_000, StateSimEvent::Read(id, life, request, epoch, list));
        }
        Ok(())
    }

    /// Completes a read. The primary checks its epoch and session again before it responds.
    pub fn read(
        &mut self,
        id: NodeId,
        request: SimRequest,
        epoch: u64,
        list: Vec<SimAppend>,
    ) -> Result<(), String> {
        let serving = self.process(id).and_then(|p| p.replicas.get(&request.shard)?.serving());
        let answer = match serving {
            Some(now) if now == epoch && self.session_is_live(id) => {
                self.checks.answered(request.shard, epoch, id)?;
                Some(list)
            }
            _ => None,
        };
        self.answer(id, request.client, SimReply { request, answer });
        Ok(())
    }

    pub fn reply(&mut self, at: usize, reply: SimReply) -> Result<(), String> {
        let client = &mut self.clients[at];
        if client.open != Some(reply.request) {
            return Ok(());
        }
        let Some(list) = reply.answer else { return Ok(()) };
        client.open = None;
        self.note((at, list.len()));
        self.checks.ends(self.now, &reply.request, &list)?;
        self.act(at);
        Ok(())
    }
}
