//! Batches replication messages. The messages that all shards send to one node in a round are
//! packed into as few frames as possible.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};

use crate::id::NodeId;
use crate::plural::counted;
use crate::wire::MalformedMessage;
use crate::wire::replicas::{
    MAX_BATCH, MAX_BODY, MAX_RECORDS, ReplicaBatch, ReplicaMessage, ReplicaMessageKind,
};

/// The maximum payload of a batch. A larger message is sent alone, without copying its payload.
const BYTES: usize = 64 << 10;

/// The queued messages for each node.
#[derive(Default)]
pub struct Outbound {
    to: BTreeMap<NodeId, Vec<(ReplicaMessage, Bytes)>>,
}

/// A frame that is being filled.
#[derive(Default)]
struct OpenFrame {
    batch: ReplicaBatch,
    bodies: Vec<Bytes>,
    bytes: usize,
    records: usize,
}

impl Outbound {
    pub fn put(&mut self, to: NodeId, message: ReplicaMessage, body: Bytes) {
        self.to.entry(to).or_default().push((message, body));
    }

    /// Sends all queued messages, in order.
    pub fn send(&mut self, mut send: impl FnMut(NodeId, &ReplicaBatch, Bytes)) {
        for (to, all) in &mut self.to {
            let mut open = OpenFrame::default();
            for (message, body) in all.drain(..) {
                let records = records(&message);
                if !open.takes(records, body.len()) {
                    open.send(*to, &mut send);
                }
                open.put(message, records, body);
            }
            open.send(*to, &mut send);
        }
    }
}

impl OpenFrame {
    fn takes(&self, records: usize, bytes: usize) -> bool {
        self.batch.all.len() < MAX_BATCH
            && self.records + records <= MAX_RECORDS
            && self.bytes + bytes <= BYTES
    }

    fn put(&mut self, message: ReplicaMessage, records: usize, body: Bytes) {
        self.batch.lens.push(u32::try_from(body.len()).unwrap_or(u32::MAX));
        self.batch.all.push(message);
        self.records += records;
        self.bytes += body.len();
        if !body.is_empty() {
            self.bodies.push(body);
        }
    }

    fn send(&mut self, to: NodeId, send: &mut impl FnMut(NodeId, &ReplicaBatch, Bytes)) {
        let open = std::mem::take(self);
        if open.batch.all.is_empty() {
            return;
        }
        let mut bodies = open.bodies.into_iter();
        let body = match (bodies.len(), bodies.next()) {
            (1, Some(only)) => only,
            (_, first) => {
                let mut body = BytesMut::with_capacity(open.bytes);
                first.into_iter().chain(bodies).for_each(|one| body.extend_from_slice(&one));
                body.freeze()
            }
        };
        send(to, &open.batch, body);
    }
}

fn records(message: &ReplicaMessage) -> usize {
    match &message.what {
        ReplicaMessageKind::Append { records, .. } | ReplicaMessageKind::Tail { records, .. } => {
            records.len()
        }
        _ => 0,
    }
}

/// Splits the body of a batch among its messages.
pub fn cut(
    batch: ReplicaBatch,
    body: &Bytes,
) -> Result<Vec<(ReplicaMessage, Bytes)>, MalformedMessage> {
    let bad = |why: String| MalformedMessage { what: "replication batch", why };
    let (count, lens) = (batch.all.len(), batch.lens.len());
    if count != lens || count > MAX_BATCH {
        return Err(bad(format!(
            "the message count ({count}) is too high or differs from the length count ({lens})"
        )));
    }
    let mut at = 0_usize;
    let mut cut = Vec::with_capacity(count);
    for (message, len) in batch.all.into_iter().zip(batch.lens) {
        let len = len as usize;
        let end = at.saturating_add(len);
        if len > MAX_BODY || end > body.len() {
            return Err(bad(format!(
                "invalid payload length {len} in a body of length {}",
                body.len()
            )));
        }
        cut.push((message, body.slice(at..end)));
        at = end;
    }
    if at != body.len() {
        return Err(bad(format!("{} after the last payload", counted(body.len() - at, "byte"))));
    }
    Ok(cut)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::replicas::{LogPoint, RecordHead, ReplicaTerm};
    use crate::wire::shards::ShardId;

    fn ack(shard: u16) -> ReplicaMessage {
        let what = ReplicaMessageKind::Ack { through: u64::from(shard) };
        ReplicaMessage { shard: ShardId(shard), term: ReplicaTerm(7), round: 1, what }
    }

    fn append(records: usize) -> ReplicaMessage {
        let records = vec![RecordHead { term: ReplicaTerm(7), len: 0 }; records];
        let what =
            ReplicaMessageKind::Append { prev: LogPoint::default(), records, commit: 0, keep: 0 };
        ReplicaMessage { what, ..ack(1) }
    }

    /// Checks that the messages survive batching, and returns the size of each batch.
    fn through(messages: Vec<(ReplicaMessage, Bytes)>) -> Vec<usize> {
        let (mut post, mut sizes, mut out) = (Outbound::default(), Vec::new(), Vec::new());
        for (message, body) in messages.clone() {
            post.put(NodeId(2), message, body);
        }
        post.send(|to, batch, body| {
            assert_eq!(to, NodeId(2));
            sizes.push(batch.all.len());
            out.extend(cut(batch.clone(), &body).unwrap());
        });
        assert_eq!(out, messages);
        post.send(|_, _, _| panic!("the queue should be empty"));
        sizes
    }

    #[test]
    fn a_round_goes_in_one_frame_and_comes_out_in_order() {
        let body = |len: usize| Bytes::from(vec![len as u8; len]);
        let some: Vec<_> = (0..100).map(|at| (ack(at), body(usize::from(at) * 3))).collect();
        assert_eq!(through(some), [100]);
        assert_eq!(through(vec![(ack(1), Bytes::new())]), [1]);
        assert_eq!(through(Vec::new()), [0; 0]);
    }

    #[test]
    fn what_is_too_much_for_one_frame_goes_in_more() {
        let none = Bytes::new;
        let many = vec![(ack(3), none()); MAX_BATCH + 1];
        assert_eq!(through(many), [MAX_BATCH, 1]);
        assert_eq!(through(vec![(append(MAX_RECORDS), none()), (append(1), none())]), [1, 1]);
        let long = Bytes::from(vec![1; MAX_BODY]);
        let some = vec![(ack(1), none()), (append(1), long.clone()), (ack(2), none())];
        assert_eq!(through(some), [1, 1, 1]);
        let mut post = Outbound::default();
        post.put(NodeId(1), append(1), long.clone());
        post.send(|_, _, body| assert_eq!(body.as_ptr(), long.as_ptr(), "the payload was copied"));
    }

    #[test]
    fn lengths_that_do_not_fit_the_bytes_are_refused() {
        let batch = |lens: &[u32]| ReplicaBatch { all: vec![ack(1), ack(2)], lens: lens.to_vec() };
        let body = Bytes::from_static(b"12345");
        assert!(cut(batch(&[2, 3]), &body).is_ok());
        for lens in [&[2, 2][..], &[2, 4], &[5], &[2, 3, 0], &[u32::MAX, 6]] {
            assert!(cut(batch(lens), &body).is_err(), "{lens:?}");
        }
        let many = ReplicaBatch { all: vec![ack(1); MAX_BATCH + 1], lens: vec![0; MAX_BATCH + 1] };
        assert!(cut(many, &Bytes::new()).is_err());
    }
}
