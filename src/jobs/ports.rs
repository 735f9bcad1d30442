//! The ports and service names of one attempt of a job. Pure.
//!
//! Servers and clients wait at a port in FIFO order. The launcher pairs them and decides their
//! timeouts, so both sides always agree on whether a connection was made.

use std::collections::{BTreeMap, VecDeque};

use faasm_wire::jobs::RankRequestId;
use faasm_wire::mpi::MAX_RANKS;
use faasm_wire::mpi::processes::{
    GroupOffer, MAX_SERVICE_NAME, PortRequest, ProcessError, ProcessReply, ProcessResult,
};

/// The limit on open ports, on service names and on waiting groups, each per job. Every rank of the
/// largest job can have one of each.
const MAX_ENTRIES: usize = MAX_RANKS as usize;

/// Replies to send, each to the request with this id.
pub type PortReplies = Vec<(RankRequestId, ProcessResult)>;

#[derive(Debug, Default)]
pub struct PortTable {
    /// Distinguishes these port names from those of other jobs.
    prefix: String,
    opened: u64,
    /// The rank that opened each port.
    ports: BTreeMap<Vec<u8>, u32>,
    /// The port of each service name, and the rank that published it.
    services: BTreeMap<Vec<u8>, (Vec<u8>, u32)>,
    waiting: VecDeque<WaitingGroup>,
}

#[derive(Debug)]
struct WaitingGroup {
    id: RankRequestId,
    port: Vec<u8>,
    is_server: bool,
    offer: GroupOffer,
}

impl PortTable {
    pub fn new(prefix: String) -> Self {
        Self { prefix, ..Self::default() }
    }

    pub fn apply(&mut self, id: RankRequestId, request: PortRequest) -> PortReplies {
        let result = match request {
            PortRequest::Open => self.open(id.rank),
            PortRequest::Close(port) => {
                let closed = self.ports.remove(&port).ok_or(ProcessError::UnknownPort);
                let mut replies = self.fail(|group| group.port == port, &ProcessError::PortClosed);
                replies.push((id, closed.map(|_| ProcessReply::Done)));
                return replies;
            }
            PortRequest::Accept(port, offer) => {
                return self.meet(WaitingGroup { id, port, is_server: true, offer });
            }
            PortRequest::Connect(port, offer) => {
                return self.meet(WaitingGroup { id, port, is_server: false, offer });
            }
            PortRequest::Publish(service, port) => self.publish(service, port, id.rank),
            PortRequest::Unpublish(service) => match self.services.remove(&service) {
                Some(_) => Ok(ProcessReply::Done),
                None => Err(ProcessError::UnknownService),
            },
            PortRequest::Lookup(service) => match self.services.get(&service) {
                Some((port, _)) => Ok(ProcessReply::PortName(port.clone())),
                None => Err(ProcessError::UnknownService),
            },
        };
        vec![(id, result)]
    }

    /// Ends a wait that has timed out, unless it has been answered.
    pub fn expire(&mut self, id: RankRequestId) -> PortReplies {
        self.fail(|group| group.id == id, &ProcessError::TimedOut)
    }

    /// Removes the ports, names and waits of a rank that has terminated.
    pub fn on_rank_exit(&mut self, rank: u32) -> PortReplies {
        self.services.retain(|_, (_, publisher)| *publisher != rank);
        self.waiting.retain(|group| group.id.rank != rank);
        let closed: Vec<_> = self.ports.extract_if(.., |_, owner| *owner == rank).collect();
        let is_closed = |group: &WaitingGroup| closed.iter().any(|(port, _)| *port == group.port);
        self.fail(is_closed, &ProcessError::PortClosed)
    }

    fn open(&mut self, rank: u32) -> ProcessResult {
        check_limit(self.ports.len(), "open ports")?;
        self.opened += 1;
        let name = format!("{}:{}", self.prefix, self.opened).into_bytes();
        self.ports.insert(name.clone(), rank);
        Ok(ProcessReply::PortName(name))
    }

    fn publish(&mut self, service: Vec<u8>, port: Vec<u8>, rank: u32) -> ProcessResult {
        if service.len().max(port.len()) > MAX_SERVICE_NAME {
            return Err(ProcessError::Limit(format!("{MAX_SERVICE_NAME} bytes in a name")));
        }
        match self.services.get(&service) {
            Some((known, _)) if *known == port => {}
            Some(_) => return Err(ProcessError::ServiceExists),
            None => {
                check_limit(self.services.len(), "service names")?;
                self.services.insert(service, (port, rank));
            }
        }
        Ok(ProcessReply::Done)
    }

    /// Pairs a group with the first that waits for it, or else enqueues it.
    fn meet(&mut self, group: WaitingGroup) -> PortReplies {
        if !self.ports.contains_key(&group.port) {
            return vec![(group.id, Err(ProcessError::UnknownPort))];
        }
        let is_peer =
            |other: &WaitingGroup| other.port == group.port && other.is_server != group.is_server;
        let peer = self.waiting.iter().position(is_peer);
        if let Some(peer) = peer.and_then(|at| self.waiting.remove(at)) {
            return vec![
                (peer.id, Ok(ProcessReply::Connected(group.offer))),
                (group.id, Ok(ProcessReply::Connected(peer.offer))),
            ];
        }
        let checked = check_limit(self.waiting.len(), "groups that wait at ports")
            .and(check_limit(group.offer.members.len().saturating_sub(1), "ranks in a group"));
        if let Err(error) = checked {
            return vec![(group.id, Err(error))];
        }
        self.waiting.push_back(group);
        Vec::new()
    }

    fn fail(
        &mut self,
        select: impl Fn(&WaitingGroup) -> bool,
        error: &ProcessError,
    ) -> PortReplies {
        let failed = self.waiting.iter().filter(|group| select(group));
        let replies = failed.map(|group| (group.id, Err(error.clone()))).collect();
        self.waiting.retain(|group| !select(group));
        replies
    }
}

fn check_limit(count: usize, what: &str) -> Result<(), ProcessError> {
    match count < MAX_ENTRIES {
        true => Ok(()),
        false => Err(ProcessError::Limit(format!("{MAX_ENTRIES} {what}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(rank: u32) -> RankRequestId {
        RankRequestId { attempt: 0, rank, number: 1 }
    }

    fn offer(rank: u32) -> GroupOffer {
        GroupOffer { context: 2, members: vec![rank] }
    }

    fn port() -> Vec<u8> {
        b"job:1".to_vec()
    }

    /// A table in which rank 0 has opened a port, and ranks 1 and 2 wait to connect.
    fn with_clients() -> PortTable {
        let mut table = PortTable::new("job".to_owned());
        let opened = table.apply(id(0), PortRequest::Open);
        assert_eq!(opened, [(id(0), Ok(ProcessReply::PortName(port())))]);
        for rank in [1, 2] {
            assert_eq!(table.apply(id(rank), PortRequest::Connect(port(), offer(rank))), []);
        }
        table
    }

    #[test]
    fn a_server_gets_the_first_client_that_has_not_timed_out() {
        let mut table = with_clients();
        assert_eq!(table.expire(id(1)), [(id(1), Err(ProcessError::TimedOut))]);
        let connected = |rank, peer| (id(rank), Ok(ProcessReply::Connected(offer(peer))));
        let replies = table.apply(id(0), PortRequest::Accept(port(), offer(0)));
        assert_eq!(replies, [connected(2, 0), connected(0, 2)]);
        assert_eq!(table.expire(id(2)), [], "a late timeout must not undo a connection");
    }

    #[test]
    fn the_exit_of_a_rank_removes_its_ports_and_names() {
        let mut table = with_clients();
        table.apply(id(0), PortRequest::Publish(b"service".to_vec(), port()));
        assert_eq!(table.on_rank_exit(1), []);
        assert_eq!(table.on_rank_exit(0), [(id(2), Err(ProcessError::PortClosed))]);
        assert!(table.ports.is_empty() && table.services.is_empty() && table.waiting.is_empty());
    }

    #[test]
    fn open_ports_are_bounded() {
        let mut table = PortTable::default();
        let opened = (0..=MAX_ENTRIES).flat_map(|_| table.apply(id(0), PortRequest::Open));
        assert_eq!(opened.filter(|(_, result)| result.is_ok()).count(), MAX_ENTRIES);
    }
}
