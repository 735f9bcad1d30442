//! Validates and handles the messages that other nodes send about a world.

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

/// Returns the error for a message that a correct peer never sends.
pub fn wrong(why: &str) -> MalformedMessage {
    MalformedMessage { what: "MPI message", why: why.to_owned() }
}

impl RankWorld {
    /// Handles a message from another node. Messages on a replaced connection are ignored.
    pub(super) fn told(
        self: &Arc<Self>,
        peer: Peer,
        what: MpiTold,
        body: Bytes,
    ) -> Result<(), MalformedMessage> {
        let Some(remote) = &self.remote else { return Ok(()) };
        if !self.other_nodes_have(peer) {
            return Err(wrong("the sending node has no rank in the job"));
        }
        if !remote.knows(peer.node, peer.link) {
            return Ok(());
        }
        if !body.is_empty() && !matches!(what, MpiTold::Eager(..) | MpiTold::Fill(..)) {
            return Err(wrong("unexpected payload in a control message"));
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
                    return Err(wrong("the exited rank is not on the sending node"));
                }
                let why = format!("rank {rank} of the MPI job exited without MPI_Finalize");
                self.ended(rank, finalized, &why);
                Ok(())
            }
            MpiTold::Abort(code, why) => {
                if why.len() > MAX_WHY {
                    return Err(wrong("the abort reason is too long"));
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
                    return Err(wrong(
                        "the rank that abandoned the collective is not on the sending node",
                    ));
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

    /// Checks that a route leads from a rank on the peer to a rank on this node.
    fn check(&self, peer: Peer, route: RankRoute) -> Result<(), MalformedMessage> {
        if self.nodes.get(route.from as usize) != Some(&peer.node) {
            return Err(wrong("the source rank is not on the sending node"));
        }
        match self.here(route.to) {
            Some(_) => Ok(()),
            None => Err(wrong("the destination rank is not on this node")),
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
            return Err(wrong("the payload exceeds the eager limit"));
        }
        let cost = body.len() as u64 + OVERHEAD;
        if let Some(remote) = &self.remote
            && !remote.books.lock().hold(route.to, route.from, cost, credit(self.size()))
        {
            return Err(wrong("the sender exceeded its flow-control credit"));
        }
        self.take_in(route, mark, MessageBody::Host(body), cost, number);
        Ok(())
    }

    /// Accepts the payload of a buffered send, whose envelope arrived earlier. If a receive has
    /// matched that envelope meanwhile, this copy is dropped, and the receive fetches its own.
    fn filled(
        self: &Arc<Self>,
        peer: Peer,
        route: RankRoute,
        number: u64,
        body: Bytes,
    ) -> Result<(), MalformedMessage> {
        self.check(peer, route)?;
        if body.len() > MAX_EAGER {
            return Err(wrong("the payload exceeds the eager limit"));
        }
        let (Some(remote), Some(place)) = (&self.remote, self.here(route.to)) else {
            return Ok(());
        };
        let cost = body.len() as u64 + OVERHEAD;
        if !remote.books.lock().hold(route.to, route.from, cost, credit(self.size())) {
            return Err(wrong("the sender exceeded its flow-control credit"));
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
            return Err(wrong("the rendezvous has no send id"));
        }
        self.take_in(route, mark, MessageBody::Away(bytes, number), 0, number);
        Ok(())
    }

    /// Matches or enqueues a message from another node, and rejects it if the inbox is full.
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
            // The sender's node learns of the same exit, revocation or abort, and fails the send.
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

    /// Completes a local rank's send with the outcome that the receiver's node has reported.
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

    /// Cancels a message at its sender's request, unless it has already matched.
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
            // Return the credit without acknowledging the message.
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
        // The send has failed or been cancelled meanwhile. The receiver sees the stream close.
        let Some(sending) = taken else { return Ok(()) };
        let bytes = sending.payload.as_ref().map_or(0, super::SendPayload::bytes);
        if ask.most > bytes {
            sending.request.fail(c::MPI_ERR_OTHER);
            return Err(wrong("the requested length exceeds the size of the message"));
        }
        self.push(ask, sending, stream);
        Ok(())
    }
}
