//! Validates and handles the messages that other nodes send about a world.

use std::sync::Arc;

use bytes::Bytes;
use faasm_net::{BulkStream, Peer};
use faasm_types::id::NodeId;
use faasm_wire::MalformedMessage;
use faasm_wire::mpi::{
    MAX_ABORT_REASON, MAX_EAGER, MpiEnvelope, MpiMessageKind, MpiPull, RankRoute,
};

use super::inbox::{MESSAGE_OVERHEAD, MessageBody, UnexpectedMessage};
use super::world::RankWorld;
use super::{Envelope, RequestStatus};
use crate::constants as c;

/// Returns the error for a message that a correct peer never sends.
pub fn malformed(reason: &str) -> MalformedMessage {
    MalformedMessage { what: "MPI message", reason: reason.to_owned() }
}

impl RankWorld {
    /// Handles a message from another node. Messages on a replaced connection are ignored.
    pub(super) fn handle_message(
        self: &Arc<Self>,
        peer: Peer,
        header: MpiMessageKind,
        body: Bytes,
    ) -> Result<(), MalformedMessage> {
        let result = self.apply_message(peer, header, body);
        self.stop.end_work();
        result
    }

    fn apply_message(
        self: &Arc<Self>,
        peer: Peer,
        header: MpiMessageKind,
        body: Bytes,
    ) -> Result<(), MalformedMessage> {
        let Some(remote) = &self.remote else { return Ok(()) };
        if !self.is_remote_member(peer) {
            // While a spawn is being announced, nodes disagree on the members.
            return match self.is_expanded() {
                true => Ok(()),
                false => Err(malformed("the sending node has no rank in the job")),
            };
        }
        if !remote.is_current_link(peer.node, peer.link) {
            return Ok(());
        }
        if !body.is_empty()
            && !matches!(header, MpiMessageKind::Eager(..) | MpiMessageKind::DeferredData(..))
            && !matches!(header, MpiMessageKind::Rma(..))
        {
            return Err(malformed("unexpected payload in a control message"));
        }
        match header {
            MpiMessageKind::Eager(route, envelope, send_id) => {
                self.accept_eager(peer, route, envelope, send_id, body)
            }
            MpiMessageKind::RequestToSend(route, envelope, bytes, send_id) => {
                self.accept_rendezvous(peer, route, envelope, bytes, send_id)
            }
            MpiMessageKind::Received(route, send_id) => {
                self.complete_remote_send(peer, route, send_id, RequestStatus::EMPTY)
            }
            MpiMessageKind::Rejected(route, send_id) => {
                let rejected = RequestStatus::failed(c::MPI_ERR_NO_MEM);
                self.complete_remote_send(peer, route, send_id, rejected)
            }
            MpiMessageKind::Cancelled(route, send_id) => {
                let cancelled = RequestStatus { cancelled: true, ..RequestStatus::EMPTY };
                self.complete_remote_send(peer, route, send_id, cancelled)
            }
            MpiMessageKind::Credit(route, bytes) => {
                self.check_route(peer, route)?;
                self.on_credit_returned(RankRoute { from: route.to, to: route.from }, bytes);
                Ok(())
            }
            MpiMessageKind::Cancel(route, send_id) => self.handle_cancel(peer, route, send_id),
            MpiMessageKind::DeferredData(route, send_id) => {
                self.accept_buffered_payload(peer, route, send_id, body)
            }
            MpiMessageKind::RankExited(rank, finalized) => {
                match self.find_node(rank) {
                    Some(node) if node == peer.node => {}
                    // It was spawned while this node had no ranks in the job.
                    None if self.is_expanded() => return Ok(()),
                    _ => return Err(malformed("the exited rank is not on the sending node")),
                }
                let reason = format!("rank {rank} of the MPI job exited without MPI_Finalize");
                self.on_rank_exit(rank, finalized, &reason);
                Ok(())
            }
            MpiMessageKind::Abort(code, reason) => {
                if reason.len() > MAX_ABORT_REASON {
                    return Err(malformed("the abort reason is too long"));
                }
                self.abort(code, &reason, None);
                Ok(())
            }
            MpiMessageKind::Rma(route, message) => {
                self.check_route(peer, route)?;
                self.accept_rma(peer.node, route, message, body)
            }
            MpiMessageKind::Revoke(context) => {
                self.revoke(context);
                Ok(())
            }
            MpiMessageKind::CollectiveFailed(rank, context, tag, class) => {
                if !self.is_placed_on(rank, peer.node) {
                    let reason =
                        "the rank that abandoned the collective is not on the sending node";
                    return Err(malformed(reason));
                }
                self.on_collective_abandoned(rank, context, tag, class);
                Ok(())
            }
            MpiMessageKind::NoLocalRanks => {
                self.on_node_lost(peer.node);
                Ok(())
            }
        }
    }

    fn is_remote_member(&self, peer: Peer) -> bool {
        let hosts_spawned = || {
            let spawned = self.spawned.read();
            spawned.announced.contains(&peer.node)
                || spawned.running.values().any(|node| *node == peer.node)
        };
        peer.node != self.me && (self.nodes.contains(&peer.node) || hosts_spawned())
    }

    /// Whether a rank is on a node. A node that joins a job does not learn where the ranks that
    /// had exited were, and may still receive their last control messages.
    fn is_placed_on(&self, rank: u32, node: NodeId) -> bool {
        match self.find_node(rank) {
            Some(found) => found == node,
            None => self.failures.lock().exited.contains(rank),
        }
    }

    /// Checks that a route leads from a rank on the peer to a rank on this node.
    fn check_route(&self, peer: Peer, route: RankRoute) -> Result<(), MalformedMessage> {
        if !self.is_placed_on(route.from, peer.node) {
            return Err(malformed("the source rank is not on the sending node"));
        }
        match self.is_placed_on(route.to, self.me) {
            true => Ok(()),
            false => Err(malformed("the destination rank is not on this node")),
        }
    }

    /// Charges the sender for an eager payload, and returns the cost in credit.
    fn charge_sender(&self, route: RankRoute, body: &Bytes) -> Result<u64, MalformedMessage> {
        if body.len() > MAX_EAGER {
            return Err(malformed("the payload exceeds the eager limit"));
        }
        let (cost, limit) = (body.len() as u64 + MESSAGE_OVERHEAD, self.credit(route));
        if let Some(remote) = &self.remote
            && !remote.flow.lock().charge_peer(route.to, route.from, cost, limit)
        {
            return Err(malformed("the sender exceeded its flow-control credit"));
        }
        Ok(cost)
    }

    /// Accepts an eager message with its payload, if the sender had the credit for it.
    fn accept_eager(
        self: &Arc<Self>,
        peer: Peer,
        route: RankRoute,
        envelope: MpiEnvelope,
        send_id: u64,
        body: Bytes,
    ) -> Result<(), MalformedMessage> {
        self.check_route(peer, route)?;
        if self.local_rank(route.to).is_none() {
            return Ok(());
        }
        let cost = self.charge_sender(route, &body)?;
        self.accept_message(route, envelope, MessageBody::Host(body), cost, send_id);
        Ok(())
    }

    /// Accepts the payload of a buffered send, whose envelope arrived earlier. If a receive has
    /// matched that envelope meanwhile, this copy is dropped, and the receive fetches its own.
    fn accept_buffered_payload(
        self: &Arc<Self>,
        peer: Peer,
        route: RankRoute,
        send_id: u64,
        body: Bytes,
    ) -> Result<(), MalformedMessage> {
        self.check_route(peer, route)?;
        let Some(local) = self.local_rank(route.to) else { return Ok(()) };
        let cost = self.charge_sender(route, &body)?;
        if !local.mailbox.lock().attach_payload(route.from, send_id, body, cost) {
            self.release_credit(route.to, route.from, cost);
        }
        Ok(())
    }

    /// Accepts the envelope of a rendezvous, whose payload stays on the sender's node.
    fn accept_rendezvous(
        self: &Arc<Self>,
        peer: Peer,
        route: RankRoute,
        envelope: MpiEnvelope,
        bytes: u64,
        send_id: u64,
    ) -> Result<(), MalformedMessage> {
        self.check_route(peer, route)?;
        if send_id == 0 {
            return Err(malformed("the rendezvous has no send id"));
        }
        self.accept_message(route, envelope, MessageBody::Remote(bytes, send_id), 0, send_id);
        Ok(())
    }

    /// Matches or enqueues a message from another node, and rejects it if the inbox is full.
    fn accept_message(
        self: &Arc<Self>,
        route: RankRoute,
        envelope: MpiEnvelope,
        body: MessageBody,
        credit: u64,
        send_id: u64,
    ) {
        let Some(local) = self.local_rank(route.to) else { return };
        let MpiEnvelope { context, source, tag } = envelope;
        let envelope = Envelope { context, source, tag };
        let message =
            UnexpectedMessage { envelope, from: route.from, body, request: None, credit, send_id };
        let inbox = local.mailbox.lock();
        if self.should_discard(route.to, context) {
            // The sender's node learns of the same exit, revocation or abort, and fails the send.
            drop(inbox);
            if credit > 0 && self.is_revoked(context) {
                self.release_credit(route.to, route.from, credit);
            }
            return;
        }
        if self.is_abandoned_by(route.to, &envelope) {
            drop(inbox);
            return self.acknowledge_message(route.to, &message);
        }
        if let Err(message) = self.match_or_enqueue(route.to, &local, inbox, message) {
            let reply_route = RankRoute { from: route.to, to: message.from };
            self.send_control(reply_route, MpiMessageKind::Rejected(reply_route, send_id));
        }
    }

    /// Completes a local rank's send with the outcome that the receiver's node has reported.
    fn complete_remote_send(
        self: &Arc<Self>,
        peer: Peer,
        route: RankRoute,
        send_id: u64,
        status: RequestStatus,
    ) -> Result<(), MalformedMessage> {
        self.check_route(peer, route)?;
        let Some(remote) = &self.remote else { return Ok(()) };
        let entry = remote.flow.lock().remove_send(send_id, route.to, route.from);
        if let Some(pending) = entry {
            pending.request.complete(status, None);
        }
        Ok(())
    }

    /// Cancels a message at its sender's request, unless it has already matched.
    fn handle_cancel(
        self: &Arc<Self>,
        peer: Peer,
        route: RankRoute,
        send_id: u64,
    ) -> Result<(), MalformedMessage> {
        self.check_route(peer, route)?;
        let Some(local) = self.local_rank(route.to) else { return Ok(()) };
        let removed = local.mailbox.lock().cancel_remote_send(route.from, send_id);
        if let Some(message) = removed {
            let reply_route = RankRoute { from: route.to, to: route.from };
            self.send_control(reply_route, MpiMessageKind::Cancelled(reply_route, send_id));
            // Return the credit without acknowledging the message.
            self.acknowledge_message(route.to, &UnexpectedMessage { send_id: 0, ..message });
        }
        Ok(())
    }

    /// Sends the payload of a rendezvous on the stream that its receiver has opened.
    pub(super) fn serve_rendezvous(
        self: &Arc<Self>,
        peer: Peer,
        pull: &MpiPull,
        stream: BulkStream,
    ) -> Result<(), MalformedMessage> {
        self.check_route(peer, pull.route)?;
        let Some(remote) = &self.remote else { return Ok(()) };
        let entry = remote.flow.lock().remove_send(pull.number, pull.route.to, pull.route.from);
        // The send has failed or been cancelled meanwhile. The receiver sees the stream close.
        let Some(pending) = entry else { return Ok(()) };
        let bytes = pending.payload.as_ref().map_or(0, super::SendPayload::bytes);
        if pull.max_bytes > bytes {
            pending.request.fail(c::MPI_ERR_OTHER);
            return Err(malformed("the requested length exceeds the size of the message"));
        }
        self.stream_payload(peer.node, pull, pending, stream);
        Ok(())
    }
}
