//! The payloads of durable calls, across restarts and on a rebuilt replica.

use std::collections::BTreeMap;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::copies::catch_up;
use super::model::seeds;
use super::support::*;
use super::*;
use crate::id::{CallId, NodeId};
use crate::wire::records::{CallRow, MAX_ROW_PIECE, RowAnswer, RowOp, RowPhase, RowRequest};

fn row(call: u128) -> CallRow {
    CallRow {
        call: CallId(call),
        user: "u".into(),
        name: "f".into(),
        schedule: String::new(),
        requested_us: call as u64,
        phase: RowPhase::Running,
        term: 1,
        tries: 0,
        home: NodeId(1),
        session: 7,
        due_ms: 0,
        ended_ms: 0,
        keep_ms: 1_000,
        code: 0,
        node: NodeId(1),
        order: 0,
        end: 0,
    }
}

fn ended(from: u64, code: i32) -> RowOp {
    RowOp::End { term: 1, from, ended_ms: 5, code, node: NodeId(1) }
}

impl StoreFixture {
    fn row(&mut self, call: u128, op: RowOp, body: &[u8]) -> (RowAnswer, Bytes) {
        let request = RowRequest { call: CallId(call), user: "u".into(), op };
        match self.ask("row", ValueOp::Row(Box::new(request)), body.to_vec()) {
            (OwnerAnswer::Row(answer), bytes) => (*answer, bytes),
            (other, _) => panic!("{other:?}"),
        }
    }

    /// Reads a whole spec or outcome.
    fn row_bytes(&mut self, call: u128, order: bool) -> Vec<u8> {
        let mut all = Vec::new();
        loop {
            let (_, piece) = self.row(call, RowOp::Read { order, from: all.len() as u64 }, b"");
            if piece.is_empty() {
                return all;
            }
            all.extend_from_slice(&piece);
        }
    }
}

/// The expected spec and outcome of each call, and whether it has completed.
type Model = BTreeMap<u128, (Vec<u8>, Vec<u8>, bool)>;

fn check(node: &mut StoreFixture, model: &Model) {
    for (call, (order, end, over)) in model {
        let RowAnswer::Done(row) = node.row(*call, RowOp::Get, b"").0 else { panic!("{call}") };
        assert_eq!(
            (row.is_over(), row.order, row.end),
            (*over, order.len() as u64, end.len() as u64)
        );
        assert!(
            node.row_bytes(*call, true) == *order && node.row_bytes(*call, false) == *end,
            "{call}"
        );
    }
}

fn change(node: &mut StoreFixture, model: &mut Model, rng: &mut StdRng) {
    let call = rng.random_range(0..40);
    let len = [10, 3_000, 60_000, MAX_ROW_PIECE][[0, 0, 1, 1, 1, 2, 2, 2][rng.random_range(0..8)]];
    let bytes: Vec<u8> = (0..len).map(|_| rng.random()).collect();
    let Some((order, end, over)) = model.get_mut(&call) else {
        let made = node.row(call, RowOp::Accept(Box::new(row(call))), &bytes).0;
        assert!(matches!(made, RowAnswer::Done(_)));
        model.insert(call, (bytes, Vec::new(), false));
        return;
    };
    let from = end.len() as u64;
    match rng.random_range(0..4) {
        0 if !*over => {
            node.row(call, RowOp::More { term: 1, from }, &bytes);
            end.extend(bytes);
        }
        1 if !*over => {
            let failed: bool = rng.random();
            node.row(call, ended(from, i32::from(failed)), &bytes);
            end.extend(bytes);
            *over = true;
            if !failed {
                order.clear();
            }
        }
        2 if !*over => {
            assert_eq!(node.row(call, RowOp::Withdraw { term: 1 }, b"").0, RowAnswer::Missing);
            model.remove(&call);
        }
        _ => {
            // Another request with its key changes nothing.
            let other = CallRow { requested_us: 99, ..row(call) };
            let known = node.row(call, RowOp::Accept(Box::new(other)), &bytes).0;
            assert!(matches!(known, RowAnswer::Other(_)));
        }
    }
}

#[test]
fn calls_keep_their_bytes_through_starts_checkpoints_and_copies() {
    for seed in seeds(6) {
        let (dir, mut rng) = (folder(), StdRng::seed_from_u64(seed));
        let (mut node, mut model) = (StoreFixture::open(dir.path()), Model::new());
        for _ in 0..8 {
            for _ in 0..rng.random_range(0..30) {
                change(&mut node, &mut model, &mut rng);
            }
            if rng.random_bool(0.6) {
                node.store.checkpoint(0).unwrap();
            }
            if rng.random_bool(0.5) {
                node = node.again();
            }
            check(&mut node, &model);
        }
        let other = folder();
        let to = ShardStore::open(StoreFixture::options(other.path()), 0).unwrap();
        catch_up(&node, &to);
        let mut copy = StoreFixture::of(to, other.path());
        check(&mut copy, &model);
        check(&mut copy.again(), &model);
    }
}

#[test]
fn files_go_with_the_calls_that_were_kept_long_enough() {
    let dir = folder();
    let mut node = StoreFixture::open(dir.path());
    let bytes = vec![7; MAX_ROW_PIECE];
    for call in 0..40 {
        node.row(call, RowOp::Accept(Box::new(row(call))), &bytes);
        node.row(call, ended(0, 1), &bytes);
    }
    let files = |node: &StoreFixture| {
        node.store.checkpoint(0).unwrap();
        let folder =
            std::fs::read_dir(dir.path().join("values").join(SHARD.0.to_string())).unwrap();
        let names = folder.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        names.filter(|name| name.starts_with('r')).count()
    };
    assert!(files(&node) >= 5);
    assert_eq!(
        node.store.row_change(SHARD, |rows| rows.overdue(1_004, (100, 100))).unwrap(),
        None,
        "too young"
    );
    for most in [(30, 100), (100, 30)] {
        assert!(
            node.store.row_change(SHARD, |rows| rows.overdue(1_004, most)).unwrap().is_some(),
            "more than 30"
        );
    }
    let record = node
        .store
        .row_change(SHARD, |rows| rows.overdue(1_005, (100, 100)))
        .unwrap()
        .expect("all are old");
    let seq = node.log(record);
    node.store.apply(SHARD, seq, 0).unwrap();
    assert_eq!(node.row(3, RowOp::Get, b"").0, RowAnswer::Missing);
    assert!(files(&node) <= 1);
}
