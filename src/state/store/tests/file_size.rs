//! Writes that the limit on file size would keep from being applied are not logged.

use faasm_util::rlimits::FileSizeLimit;
use faasm_wire::state::CHUNK;

use super::support::split;
use super::*;
use crate::values::BOUND_BYTES;

const LIMIT: u64 = 2 * CHUNK;

fn limited_store() -> (tempfile::TempDir, StoreFixture) {
    let dir = temp_dir();
    let mut node = StoreFixture::open(dir.path());
    // A value's file is written in whole chunks, so the last bytes cannot be used.
    node.file_size_limit = Some(FileSizeLimit { bytes: LIMIT + 100 });
    (dir, node)
}

#[track_caller]
fn assert_names_the_limit(rejection: &OpRejection) {
    let OpRejection::TooBig(reason) = rejection else { panic!("{rejection:?}") };
    assert!(reason.contains("ulimit -f"), "{reason}");
}

#[test]
fn data_beyond_the_limit_is_rejected() {
    let (_dir, mut node) = limited_store();
    node.write("a", push(&[(LIMIT - 1, b"x")])).unwrap();
    let logged = node.last();
    assert_names_the_limit(&node.write("a", push(&[(LIMIT, b"x")])).unwrap_err());
    assert_names_the_limit(&node.append("a", b"x").unwrap_err());
    let (extents, bytes) = split(&[(LIMIT, b"x")]);
    let id = node.id();
    let write = WriteOp::Stage { push: id.number, extents };
    let (response, _) = node.execute("a", ValueOp::Write { id, write }, bytes);
    let OwnerResponse::Rejected(rejection) = response else { panic!("{response:?}") };
    assert_names_the_limit(&rejection);
    assert_eq!(node.last(), logged);
}

#[test]
fn the_bounds_of_elements_must_fit_too() {
    let (_dir, mut node) = limited_store();
    let count = (LIMIT / BOUND_BYTES) as usize;
    let batch = WriteOp::AppendBatch { lengths: vec![1; count] };
    node.write("list", support::WriteWithPayload(batch, vec![7; count])).unwrap();
    assert_names_the_limit(&node.append("list", b"x").unwrap_err());
}

#[test]
fn a_sparse_value_may_be_longer_than_the_limit() {
    let (_dir, mut node) = limited_store();
    node.write("a", WriteOp::Create { len: 10 * LIMIT }).unwrap();
    assert_eq!(node.write("a", push(&[(0, b"x")])).unwrap().len, 10 * LIMIT);
}
