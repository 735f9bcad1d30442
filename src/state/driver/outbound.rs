//! Batches replication messages. The messages that all shards send to one node in a round are
//! packed into as few frames as possible.

use std::collections::BTreeMap;

use bytes::Bytes;
use faasm_types::id::NodeId;
use faasm_util::plural::counted;
use faasm_wire::MalformedMessage;
use faasm_wire::state::replicas::{
    MAX_BATCH, MAX_BODY, MAX_RECORDS, ReplicaBatch, ReplicaMessage, ReplicaMessageKind,
};
use faasm_wire::state::shards::ShardId;

/// The maximum payload of a batch. A larger message is sent alone, without copying its payload.
const MAX_FRAME_BYTES: usize = 64 << 10;

/// The queued messages for each node.
#[derive(Default)]
pub struct Outbound {
    queues: BTreeMap<NodeId, Vec<(ReplicaMessage, Bytes)>>,
}

/// A frame that is being filled.
#[derive(Default)]
struct OpenFrame {
    batch: ReplicaBatch,
    bodies: Vec<Bytes>,
    bytes: usize,
    record_count: usize,
}

impl Outbound {
    pub fn push(&mut self, to: NodeId, message: ReplicaMessage, body: Bytes) {
        self.queues.entry(to).or_default().push((message, body));
    }

    pub fn discard(&mut self, shard: ShardId) {
        self.queues
            .values_mut()
            .for_each(|queue| queue.retain(|(message, _)| message.shard != shard));
    }

    /// Sends all queued messages, in order.
    pub fn send(&mut self, mut send: impl FnMut(NodeId, &ReplicaBatch, Bytes)) {
        for (to, queue) in &mut self.queues {
            let mut frame = OpenFrame::default();
            for (message, body) in queue.drain(..) {
                let records = record_count(&message);
                if !frame.has_capacity(records, body.len()) {
                    frame.send(*to, &mut send);
                }
                frame.push(message, records, body);
            }
            frame.send(*to, &mut send);
        }
    }
}

impl OpenFrame {
    fn has_capacity(&self, records: usize, bytes: usize) -> bool {
        self.batch.messages.len() < MAX_BATCH
            && self.record_count + records <= MAX_RECORDS
            && self.bytes + bytes <= MAX_FRAME_BYTES
    }

    fn push(&mut self, message: ReplicaMessage, records: usize, body: Bytes) {
        self.batch.body_lens.push(u32::try_from(body.len()).unwrap_or(u32::MAX));
        self.batch.messages.push(message);
        self.record_count += records;
        self.bytes += body.len();
        if !body.is_empty() {
            self.bodies.push(body);
        }
    }

    fn send(&mut self, to: NodeId, send: &mut impl FnMut(NodeId, &ReplicaBatch, Bytes)) {
        let frame = std::mem::take(self);
        if frame.batch.messages.is_empty() {
            return;
        }
        let body = match <[Bytes; 1]>::try_from(frame.bodies) {
            Ok([only]) => only,
            Err(bodies) => bodies.concat().into(),
        };
        send(to, &frame.batch, body);
    }
}

fn record_count(message: &ReplicaMessage) -> usize {
    match &message.kind {
        ReplicaMessageKind::Append { records, .. } | ReplicaMessageKind::Tail { records, .. } => {
            records.len()
        }
        _ => 0,
    }
}

/// Splits the body of a batch among its messages.
pub fn split_batch(
    batch: ReplicaBatch,
    body: &Bytes,
) -> Result<Vec<(ReplicaMessage, Bytes)>, MalformedMessage> {
    let malformed = |reason: String| MalformedMessage { what: "replication batch", reason };
    let (count, lens) = (batch.messages.len(), batch.body_lens.len());
    if count != lens || count > MAX_BATCH {
        return Err(malformed(format!(
            "the message count ({count}) is too high or differs from the length count ({lens})"
        )));
    }
    let mut offset = 0_usize;
    let mut messages = Vec::with_capacity(count);
    for (message, len) in batch.messages.into_iter().zip(batch.body_lens) {
        let len = len as usize;
        let end = offset.saturating_add(len);
        if len > MAX_BODY || end > body.len() {
            let reason = format!("invalid payload length {len} in a body of length {}", body.len());
            return Err(malformed(reason));
        }
        messages.push((message, body.slice(offset..end)));
        offset = end;
    }
    if offset != body.len() {
        let extra = counted(body.len() - offset, "byte");
        return Err(malformed(format!("{extra} after the last payload")));
    }
    Ok(messages)
}

#[cfg(test)]
mod tests {
    use faasm_wire::state::replicas::{LogPoint, ReplicaEpoch, ReplicaRecordHeader};

    use super::*;

    fn ack(shard: u16) -> ReplicaMessage {
        let what = ReplicaMessageKind::Ack { through: u64::from(shard) };
        ReplicaMessage { shard: ShardId(shard), epoch: ReplicaEpoch(7), round: 1, kind: what }
    }

    fn append(records: usize) -> ReplicaMessage {
        let records = vec![ReplicaRecordHeader { epoch: ReplicaEpoch(7), len: 0 }; records];
        let what = ReplicaMessageKind::Append {
            prev: LogPoint::default(),
            records,
            commit: 0,
            compact_through: 0,
        };
        ReplicaMessage { kind: what, ..ack(1) }
    }

    /// Checks that the messages survive batching, and returns the size of each batch.
    fn round_trip(messages: Vec<(ReplicaMessage, Bytes)>) -> Vec<usize> {
        let (mut outbound, mut sizes, mut out) = (Outbound::default(), Vec::new(), Vec::new());
        for (message, body) in messages.clone() {
            outbound.push(NodeId(2), message, body);
        }
        outbound.send(|to, batch, body| {
            assert_eq!(to, NodeId(2));
            sizes.push(batch.messages.len());
            out.extend(split_batch(batch.clone(), &body).unwrap());
        });
        assert_eq!(out, messages);
        outbound.send(|_, _, _| panic!("the queue should be empty"));
        sizes
    }

    #[test]
    fn a_round_is_sent_in_one_frame_in_order() {
        let body = |len: usize| Bytes::from(vec![len as u8; len]);
        let some: Vec<_> = (0..100).map(|at| (ack(at), body(usize::from(at) * 3))).collect();
        assert_eq!(round_trip(some), [100]);
        assert_eq!(round_trip(vec![(ack(1), Bytes::new())]), [1]);
        assert_eq!(round_trip(Vec::new()), [0; 0]);
    }

    #[test]
    fn an_oversized_round_is_split_into_frames() {
        let none = Bytes::new;
        let many = vec![(ack(3), none()); MAX_BATCH + 1];
        assert_eq!(round_trip(many), [MAX_BATCH, 1]);
        assert_eq!(round_trip(vec![(append(MAX_RECORDS), none()), (append(1), none())]), [1, 1]);
        let large = Bytes::from(vec![1; MAX_BODY]);
        let some = vec![(ack(1), none()), (append(1), large.clone()), (ack(2), none())];
        assert_eq!(round_trip(some), [1, 1, 1]);
        let mut outbound = Outbound::default();
        outbound.push(NodeId(1), append(1), large.clone());
        outbound
            .send(|_, _, body| assert_eq!(body.as_ptr(), large.as_ptr(), "the payload was copied"));
    }

    #[test]
    fn lengths_that_do_not_match_the_body_are_rejected() {
        let batch = |lens: &[u32]| ReplicaBatch {
            messages: vec![ack(1), ack(2)],
            body_lens: lens.to_vec(),
        };
        let body = Bytes::from_static(b"12345");
        assert!(split_batch(batch(&[2, 3]), &body).is_ok());
        for lens in [&[2, 2][..], &[2, 4], &[5], &[2, 3, 0], &[u32::MAX, 6]] {
            assert!(split_batch(batch(lens), &body).is_err(), "{lens:?}");
        }
        let many = ReplicaBatch {
            messages: vec![ack(1); MAX_BATCH + 1],
            body_lens: vec![0; MAX_BATCH + 1],
        };
        assert!(split_batch(many, &Bytes::new()).is_err());
    }
}
