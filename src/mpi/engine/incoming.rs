//! Handles the messages of other nodes about a world. All of them are checked first.

use std::sync::Arc;

use bytes::Bytes;

use super::inbox::{MessageBody, OVERHEAD, UnexpectedMessage};
use super::remote_ranks::credit;
use super::world::RankWorld;
use super::{Envelope, RequestStatus};
use crate::mpi::constants as c;
use crate::net::{BulkStream, Peer};
use crate::wire::MalformedMessage;
use crate::wire::mpi::{MAX_EAGER, MAX_WHY, MessageMark, MpiPull, MpiTold, RankRoute};

/// What no honest peer sends.
pub fn wrong(why: &str) -> MalformedMessage {
    MalformedMessage { what: "MPI message", why: why.to_owned() }
}

impl RankWorld {
    /// A message of another node.
    pub(super) fn told(
        self: &Arc<Self>,
        peer: Peer,
        what: MpiTold,
        body: Bytes,
    ) -> Result<(), MalformedMessage> {
        let Some(remote) = &self.remote else { return Ok(()) };
        if !self.other_nodes_have(peer) {
            return Err(wrong("of a job in which the node has no rank"));
        }
        if !remote.knows(peer.node, peer.link) {
            return Ok(());
        }
        if !body.is_empty() && !matches!(what, MpiTold::Eager(..) | MpiTold::Fill(..)) {
            return Err(wrong("bytes beside a message that has none"));
        }
        match what {
            MpiTold::Eager(route, mark, number) => {
                self.accept_eager(peer, route, mark, number, body)
            }
            MpiTold::Ask(route, mark, bytes, number) => {
                self.accept_rendezvous(peer, route, mark, bytes, number)
            }
            MpiTold::Taken(route, number) => {
                self.answered(peer, route, number, RequestStatus::EMPTY)
            }
            MpiTold::Refused(route, number) => {
                self.answered(peer, route, number, RequestStatus::failed(c::MPI_ERR_NO_MEM))
            }
            MpiTold::Cancelled(route, number) => {
                let cancelled = RequestStatus { cancelled: true, ..RequestStatus::EMPTY };
                self.answered(peer, route, number, cancelled)
            }
            MpiTold::Credit(route, bytes) => {
                self.check(peer, route)?;
                self.refunded(RankRoute { from: route.to, to: route.from }, bytes);
                Ok(())
            }
            MpiTold::Cancel(route, number) => self.withdrawn(peer, route, number),
            MpiTold::Fill(route, number) => self.filled(peer, route, number, body),
            MpiTold::Ended(rank, finalized) => {
                if self.nodes.get(rank as usize) != Some(&peer.node) {
                    return Err(wrong("the end of a rank of another node"));
                }
                let why = format!("rank {rank} of the MPI job ended without MPI_Finalize");
                self.ended(rank, finalized, &why);
                Ok(())
            }
            MpiTold::Abort(code, why) => {
                if why.len() > MAX_WHY {
                    return Err(wrong("a reason that is too long"));
                }
                self.aborted(code, &why);
                Ok(())
            }
            MpiTold::Revoke(context) => {
                self.revoked(context);
                Ok(())
            }
            MpiTold::Parted(rank, context, tag, class) => {
                if self.nodes.get(rank as usize) != Some(&peer.node) {
                    return Err(wrong("of a rank of another node"));
                }
                self.left_collective(rank, context, tag, class);
                Ok(())
            }
            MpiTold::Absent => {
                self.node_lost(peer.node);
                Ok(())
            }
        }
    }

    fn other_nodes_have(&self, peer: Peer) -> bool {
        peer.node != self.me && self.nodes.contains(&peer.node)
    }

    /// Whether a peer may say this: from a rank of its own, to one that is here.
    fn check(&self, peer: Peer, route: RankRoute) -> Result<(), MalformedMessage> {
        if self.nodes.get(route.from as usize) != Some(&peer.node) {
            return Err(wrong("from a rank that is not on the node that sent it"));
        }
        match self.here(route.to) {
            Some(_) => Ok(()),
            None => Err(wrong("to a rank that is not on this node")),
        }
    }

    /// Accepts an eager message with its payload, if the sender had the credit for it.
    fn accept_eager(
        self: &Arc<Self>,
        peer: Peer,
        route: RankRoute,
        mark: MessageMark,
        number: u64,
        body: Bytes,
    ) -> Result<(), MalformedMessage> {
        self.check(peer, route)?;
        if body.len() > MAX_EAGER {
            return Err(wrong("a short message that is long"));
        }
        let cost = body.len() as u64 + OVERHEAD;
        if let Some(remote) = &self.remote
            && !remote.books.lock().hold(route.to, route.from, cost, credit(self.size()))
        {
            return Err(wrong("more short messages than it had credit for"));
        }
        self.take_in(route, mark, MessageBody::Host(body), cost, number);
        Ok(())
    }

    /// The bytes of a message that came without them. A receive may have taken it meanwhile, and
    /// asked for them: the sender has them still.
    fn filled(
        self: &Arc<Self>,
        peer: Peer,
        route: RankRoute,
        number: u64,
        body: Bytes,
    ) -> Result<(), MalformedMessage> {
        self.check(peer, route)?;
        if body.len() > MAX_EAGER {
            return Err(wrong("a short message that is long"));
        }
        let (Some(remote), Some(place)) = (&self.remote, self.here(route.to)) else {
            return Ok(());
        };
        let cost = body.len() as u64 + OVERHEAD;
        if !remote.books.lock().hold(route.to, route.from, cost, credit(self.size())) {
            return Err(wrong("more short messages than it had credit for"));
        }
        if !place.inbox.lock().fill(route.from, number, body, cost) {
            self.give_back(route.to, route.from, cost);
        }
        Ok(())
    }

    /// Accepts the envelope of a rendezvous, whose payload stays on the sender's node.
    fn accept_rendezvous(
        self: &Arc<Self>,
        peer: Peer,
        route: RankRoute,
        mark: MessageMark,
        bytes: u64,
        number: u64,
    ) -> Result<(), MalformedMessage> {
        self.check(peer, route)?;
        if number == 0 {
            return Err(wrong("a message that cannot be asked for"));
        }
        self.take_in(route, mark, MessageBody::Away(bytes, number), 0, number);
        Ok(())
    }

    fn take_in(
        self: &Arc<Self>,
        route: RankRoute,
        mark: MessageMark,
        body: MessageBody,
        credit: u64,
        number: u64,
    ) {
        let Some(place) = self.here(route.to) else { return };
        let MessageMark { context, source, tag } = mark;
        let envelope = Envelope { context, source, tag };
        let message =
            UnexpectedMessage { envelope, from: route.from, body, request: None, credit, number };
        let inbox = place.inbox.lock();
        if self.no_arrival(route.to, context) {
            // Its sender hears, or has heard, why.
            return;
        }
        if self.is_idle(route.to, &envelope) {
            drop(inbox);
            return self.taken(route.to, &message);
        }
        if let Err(message) = self.arrive(route.to, place, inbox, message) {
            let back = RankRoute { from: route.to, to: message.from };
            if let Some(node) = self.nodes.get(message.from as usize) {
                self.tell(*node, MpiTold::Refused(back, number), Bytes::new());
            }
        }
    }

    /// A message of a rank here met its end there.
    fn answered(
        self: &Arc<Self>,
        peer: Peer,
        route: RankRoute,
        number: u64,
        status: RequestStatus,
    ) -> Result<(), MalformedMessage> {
        self.check(peer, route)?;
        let taken = self
            .remote
            .as_ref()
            .and_then(|remote| remote.books.lock().take(number, route.to, route.from));
        if let Some(sending) = taken {
            sending.request.complete(status, None);
        }
        Ok(())
    }

    fn withdrawn(
        self: &Arc<Self>,
        peer: Peer,
        route: RankRoute,
        number: u64,
    ) -> Result<(), MalformedMessage> {
        self.check(peer, route)?;
        let Some(place) = self.here(route.to) else { return Ok(()) };
        let withdrawn = place.inbox.lock().withdraw_away(route.from, number);
        if let Some(message) = withdrawn {
            let back = RankRoute { from: route.to, to: route.from };
            self.tell(peer.node, MpiTold::Cancelled(back, number), Bytes::new());
            // Only its credit.
            self.taken(route.to, &UnexpectedMessage { number: 0, ..message });
        }
        Ok(())
    }

    /// Sends the payload of a rendezvous on the stream that its receiver has opened.
    pub(super) fn serve_rendezvous(
        self: &Arc<Self>,
        peer: Peer,
        ask: &MpiPull,
        stream: BulkStream,
    ) -> Result<(), MalformedMessage> {
        self.check(peer, ask.route)?;
        let Some(remote) = &self.remote else { return Ok(()) };
        let taken = remote.books.lock().take(ask.number, ask.route.to, ask.route.from);
        // One that is not there any more was failed or withdrawn meanwhile: the stream is dropped,
        // which the receiver sees.
        let Some(sending) = taken else { return Ok(()) };
        let bytes = sending.payload.as_ref().map_or(0, super::SendPayload::bytes);
        if ask.most > bytes {
            sending.request.fail(c::MPI_ERR_OTHER);
            return Err(wrong("asks for more bytes than the message has"));
        }
        self.push(ask, sending, stream);
        Ok(())
    }
}
