//! Compares the estimates with the memory that the process really takes.

use std::process::Command;

use faasm_types::id::{CallId, Incarnation, NodeId};
use faasm_wire::calls::records::{CallRow, RowPhase};
use faasm_wire::consensus::SessionId;
use faasm_wire::state::shards::StateKey;
use faasm_wire::state::{ByteExtent, ValueVersion};

use crate::values::{
    KeyEntry, RowFragment, ShardValues, StagedBytes, StoredChunk, StoredChunks, StoredRow,
    StoredValue,
};

/// Set in the process that measures, in which no other test allocates.
const IS_ALONE: &str = "FAASM_TEST_IS_ALONE";

/// Adds the item with this number.
type AddItem = fn(&mut ShardValues, u64);

fn key(number: u64, len: usize) -> StateKey {
    StateKey { user: "alice".into(), key: format!("{number:0len$}") }
}

fn entry(written: impl IntoIterator<Item = u64>) -> KeyEntry {
    let mut chunks = StoredChunks::new(1);
    written.into_iter().for_each(|at| chunks.set(at, StoredChunk { seq: 1, hash: 1 }));
    let version = ValueVersion { generation: 1, seq: 1 };
    let value = StoredValue { version, len: 1, file: 1, elements: Default::default(), chunks };
    KeyEntry { seq: 1, token: 0, value: Some(value) }
}

fn add_tombstone(values: &mut ShardValues, number: u64) {
    values.put(&key(number, 16), KeyEntry { seq: 1, token: 1, value: None });
}

pub fn completed_row(number: u64) -> CallRow {
    CallRow {
        call: CallId(number.into()),
        user: "alice".into(),
        name: "function".into(),
        schedule: String::new(),
        requested_us: number,
        phase: RowPhase::Succeeded,
        fencing_token: 1,
        prior_attempts: 0,
        coordinator: NodeId(1),
        session: 1,
        due_ms: 0,
        ended_ms: number,
        retention_ms: 1,
        code: 0,
        node: NodeId(1),
        spec_len: 0,
        outcome_len: 1,
    }
}

fn add_row(values: &mut ShardValues, number: u64) {
    let row = completed_row(number);
    let outcome = vec![RowFragment { file: 1, off: number, len: 1, hash: 1 }];
    values.rows.put(StoredRow { row, seq: 1, spec: Vec::new(), outcome });
}

fn add_staged(values: &mut ShardValues, number: u64) {
    let mut staged = StagedBytes::new(key(number, 16), 1, 0);
    (0..4).for_each(|mib| staged.register(vec![ByteExtent { off: mib << 20, len: 1 << 20 }], 1));
    let session = SessionId { node: NodeId(1), incarnation: Incarnation(1), opened: 1 };
    values.staged.insert((session, number), staged);
}

fn resident_bytes() -> u64 {
    let totals = std::fs::read_to_string("/proc/self/smaps_rollup").unwrap();
    let line = totals.lines().find_map(|line| line.strip_prefix("Anonymous:")).unwrap();
    line.trim_end_matches("kB").trim().parse::<u64>().unwrap() << 10
}

#[test]
fn the_estimates_are_within_a_quarter_of_the_resident_memory() {
    if std::env::var_os(IS_ALONE).is_none() {
        let name = std::thread::current().name().unwrap().to_owned();
        let mut test = Command::new(std::env::current_exe().unwrap());
        let output = test.args(["--exact", &name]).env(IS_ALONE, "1").output().unwrap();
        let report = String::from_utf8_lossy(&output.stdout);
        assert!(report.contains("1 passed"), "{report}");
        return;
    }
    rustix::thread::disable_transparent_huge_pages(true).unwrap();
    let shapes: [(&str, u64, AddItem); 7] = [
        ("small values", 8_000, |values, at| values.put(&key(at, 16), entry([0]))),
        ("long keys", 4_000, |values, at| values.put(&key(at, 500), entry([0]))),
        ("tombstones", 8_000, add_tombstone),
        ("large values", 50, |values, at| values.put(&key(at, 16), entry(0..2_048))),
        ("sparse values", 200, |values, at| values.put(&key(at, 16), entry([255, 9_983]))),
        ("rows", 8_000, add_row),
        ("staged pushes", 100, add_staged),
    ];
    // Nothing is freed, because the next shape would reuse its memory.
    let mut kept = Vec::new();
    let mut ratios = Vec::new();
    for (shape, count, add) in shapes {
        let before = resident_bytes();
        let mut values = ShardValues::default();
        for number in 0..count {
            add(&mut values, number);
            values.dirty.clear();
            values.rows.dirty.clear();
        }
        ratios.push((shape, values.metadata_bytes() as f64 / (resident_bytes() - before) as f64));
        kept.push(values);
    }
    assert!(ratios.iter().all(|(_, ratio)| (0.75..1.25).contains(ratio)), "{ratios:.2?}");
}

/// `docs/reference/limits.md` has these figures.
#[test]
fn a_small_value_and_a_mebibyte_take_the_documented_memory() {
    let bytes = |chunks: u64| {
        let mut values = ShardValues::default();
        values.put(&key(1, 16), entry(0..chunks));
        values.metadata_bytes()
    };
    assert_eq!((bytes(1), bytes(768) - bytes(512)), (432, 8_248));
}

#[test]
fn removing_everything_returns_the_count_to_zero() {
    let mut values = ShardValues::default();
    let name = key(1, 16);
    values.put(&name, entry(0..300));
    let mut taken = values.take(&name);
    taken.value.as_mut().unwrap().chunks.truncate(1, 2);
    values.put(&name, taken);
    add_tombstone(&mut values, 1);
    assert_eq!(values.metadata_bytes(), 384);
    add_row(&mut values, 1);
    add_row(&mut values, 1);
    values.rows.remove(CallId(1));
    values.take(&name);
    values.put(&name, KeyEntry::default());
    assert_eq!(values.metadata_bytes(), 0);
}
