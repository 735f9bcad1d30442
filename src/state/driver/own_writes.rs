//! Avoids sending a write's payload back to the writing node when that node is a follower of the
//! shard. The primary omits the payload from the record, and the writer restores it. On three
//! nodes, this saves one of a push's three transfers.
//!
//! The replicas are unaware of this: they see either the whole record or a lost message.

use std::collections::HashMap;

use bytes::Bytes;
use faasm_types::id::NodeId;
use faasm_wire::state::WriteId;
use faasm_wire::state::replicas::{
    LogPoint, ReplicaMessage, ReplicaMessageKind, ReplicaRecordHeader,
};
use faasm_wire::state::shards::ShardId;
use parking_lot::Mutex;

use crate::values::ShardChangeRecord;

/// A smaller payload is always sent, because it fits into a few packets with other records.
const MIN_OMITTED_BYTES: usize = 16 << 10;

/// The payloads of this node's large writes that are not yet acknowledged.
#[derive(Default)]
pub struct OwnWrites(Mutex<HashMap<(ShardId, WriteId), Bytes>>);

/// Retains the payload of one write until it is dropped.
pub struct OwnWriteGuard<'a>(&'a OwnWrites, (ShardId, WriteId));

/// The last record whose payload the primary omitted, for each shard and follower.
#[derive(Default)]
pub struct OmittedWrites(HashMap<(ShardId, NodeId), LogPoint>);

impl OwnWrites {
    /// Retains the payload of a write, if it is large enough for the primary to omit.
    pub fn retain(&self, shard: ShardId, id: WriteId, bytes: &Bytes) -> Option<OwnWriteGuard<'_>> {
        (bytes.len() >= MIN_OMITTED_BYTES).then(|| {
            self.0.lock().insert((shard, id), bytes.clone());
            OwnWriteGuard(self, (shard, id))
        })
    }

    /// Returns the body of a message with the omitted payload restored. If the write was cancelled
    /// in the meantime, the message is reduced to the end of the primary's log, so that the replica
    /// requests the records immediately.
    pub fn restore(&self, message: &mut ReplicaMessage, body: Bytes) -> Bytes {
        let ReplicaMessageKind::Append { prev, records, .. } = &mut message.kind else {
            return body;
        };
        let Some(last) = LastRecord::of(*prev, records).filter(|last| last.end > body.len()) else {
            return body;
        };
        let retained = last.decode_write(&body).and_then(|(id, _)| {
            let retained = self.0.lock().get(&(message.shard, id)).cloned();
            retained.filter(|retained| body.len() + retained.len() == last.end)
        });
        let Some(retained) = retained else {
            (*prev, *records) = (last.point, Vec::new());
            return Bytes::new();
        };
        [body, retained].concat().into()
    }
}

impl Drop for OwnWriteGuard<'_> {
    fn drop(&mut self) {
        let _bytes = self.0.0.lock().remove(&self.1);
    }
}

impl OmittedWrites {
    /// Returns the body of a message to an in-sync replica. The payload of the last record is
    /// omitted if that node wrote it and still awaits the reply. A retransmitted record is
    /// complete.
    pub fn omit(&mut self, to: NodeId, message: &ReplicaMessage, body: Bytes) -> Bytes {
        let ReplicaMessageKind::Append { prev, records, commit, .. } = &message.kind else {
            return body;
        };
        let last = LastRecord::of(*prev, records)
            .filter(|last| last.end - last.start > MIN_OMITTED_BYTES && last.point.seq > *commit);
        let Some((last, (id, len))) = last.and_then(|last| Some((last, last.decode_write(&body)?)))
        else {
            return body;
        };
        let omitted = self.0.entry((message.shard, to)).or_default();
        if id.session.node != to || len < MIN_OMITTED_BYTES || last.point <= *omitted {
            return body;
        }
        *omitted = last.point;
        body.slice(..body.len() - len)
    }
}

/// The last record of a message, and its byte range in the complete body.
#[derive(Clone, Copy)]
struct LastRecord {
    point: LogPoint,
    start: usize,
    end: usize,
}

impl LastRecord {
    fn of(prev: LogPoint, records: &[ReplicaRecordHeader]) -> Option<Self> {
        let (last, before) = records.split_last()?;
        let start = before.iter().map(|record| record.len as usize).sum();
        let point =
            LogPoint { epoch: last.epoch, seq: prev.seq.checked_add(records.len() as u64)? };
        Some(Self { point, start, end: start + last.len as usize })
    }

    /// Returns the id of the record's write, and how many of its payload bytes are in `body`.
    fn decode_write(&self, body: &Bytes) -> Option<(WriteId, usize)> {
        let record = body.slice_ref(body.get(self.start..)?);
        match ShardChangeRecord::decode(&record).ok()? {
            (ShardChangeRecord::Write { id, .. }, bytes) => Some((id, bytes.len())),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use faasm_types::id::Incarnation;
    use faasm_wire::consensus::SessionId;
    use faasm_wire::state::ValueVersion;
    use faasm_wire::state::replicas::ReplicaEpoch;
    use faasm_wire::state::shards::StateKey;

    use super::*;
    use crate::values::WriteEffect;

    const WRITER: NodeId = NodeId(2);
    const SHARD: ShardId = ShardId(5);
    const TERM: ReplicaEpoch = ReplicaEpoch(7);

    fn id(number: u64) -> WriteId {
        let session = SessionId { node: WRITER, incarnation: Incarnation(1), opened: 3 };
        WriteId { session, number, acknowledged_below: 0 }
    }

    fn message(prev: u64, commit: u64, lens: &[usize]) -> ReplicaMessage {
        let records =
            lens.iter().map(|len| ReplicaRecordHeader { epoch: TERM, len: *len as u32 }).collect();
        let prev = LogPoint { epoch: TERM, seq: prev };
        let what = ReplicaMessageKind::Append { prev, records, commit, compact_through: 0 };
        ReplicaMessage { shard: SHARD, epoch: TERM, round: 1, kind: what }
    }

    /// Record 11, and as record 12 the first write of the writer.
    fn append(bytes: &[u8], commit: u64) -> (ReplicaMessage, Bytes) {
        let write = ShardChangeRecord::Write {
            id: id(1),
            key: StateKey { user: "alice".into(), key: "k".into() },
            token: None,
            version: ValueVersion { generation: 1, seq: 12 },
            effect: WriteEffect::Stage { push: 1, at: 0, extents: Vec::new() },
        };
        let records = [Bytes::from_static(b"before"), write.encode(bytes)];
        (message(10, commit, &records.each_ref().map(Bytes::len)), records.concat().into())
    }

    fn large_payload() -> Bytes {
        (0..MIN_OMITTED_BYTES).map(|at| (at % 251) as u8).collect()
    }

    #[test]
    fn a_writer_restores_the_omitted_payload() {
        let (own, (sent, whole)) = (OwnWrites::default(), append(&large_payload(), 10));
        let retained = own.retain(SHARD, id(1), &large_payload());
        let body = OmittedWrites::default().omit(WRITER, &sent, whole.clone());
        assert_eq!(body.len(), whole.len() - MIN_OMITTED_BYTES);
        for body in [body, whole.clone()] {
            let mut arrived = sent.clone();
            assert_eq!((own.restore(&mut arrived, body), &arrived), (whole.clone(), &sent));
        }
        drop(retained);
        assert!(own.0.lock().is_empty());
    }

    #[test]
    fn only_large_uncommitted_payloads_are_omitted_once_and_only_for_their_writer() {
        let mut omitted = OmittedWrites::default();
        let mut is_whole = |to, bytes: &[u8], commit| {
            let (message, body) = append(bytes, commit);
            omitted.omit(to, &message, body.clone()) == body
        };
        assert!(is_whole(NodeId(3), &large_payload(), 10));
        assert!(is_whole(WRITER, &large_payload()[1..], 10));
        assert!(is_whole(WRITER, &large_payload(), 12));
        assert!(!is_whole(WRITER, &large_payload(), 10));
        assert!(is_whole(WRITER, &large_payload(), 10));
    }

    #[test]
    fn without_the_payload_a_replica_only_learns_where_the_log_ends() {
        let (own, (sent, whole)) = (OwnWrites::default(), append(&large_payload(), 10));
        let _others = [
            own.retain(SHARD, id(2), &large_payload()),
            own.retain(ShardId(6), id(1), &large_payload()),
            own.retain(SHARD, id(1), &vec![0; MIN_OMITTED_BYTES + 1].into()),
        ];
        for len in 0..=whole.len() - MIN_OMITTED_BYTES {
            let mut arrived = sent.clone();
            let body = own.restore(&mut arrived, whole.slice(..len));
            assert_eq!((arrived, body), (message(12, 10, &[]), Bytes::new()), "{len} bytes");
        }
    }
}
