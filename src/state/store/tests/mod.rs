//! Tests of the store on real files.

mod copies;
mod durability;
mod faults;
mod meaning;
mod model;
mod nearby;
mod rows;
mod support;
mod turns;

use super::*;
use crate::state::values::OpDecision;
use crate::wire::state::{
    ByteExtent, OpRefusal, OwnerAnswer, PullOp, PushOp, ValueOp, WriteCondition, WriteOp,
};
use support::{StoreFixture, folder, push, stat};

#[test]
fn what_was_written_is_read_also_after_a_start() {
    let dir = folder();
    let mut node = StoreFixture::open(dir.path());
    let written = node.write("a", push(&[(10, b"hello"), (5_000, b"there")]));
    assert_eq!(written.map(|w| w.len), Ok(5_005));
    node.append("a", b"!").unwrap();
    for checkpoint in [true, false] {
        assert_eq!(node.bytes("a").len(), 5_006);
        assert_eq!(&node.bytes("a")[5_000..], b"there!");
        if checkpoint {
            node.store.checkpoint(0).unwrap();
        }
        node = node.again();
    }
    assert_eq!(node.write("a", WriteOp::Create { len: 1 }).unwrap_err(), OpRefusal::Exists);
    node.write("a", WriteOp::Delete { only: WriteCondition::Any }).unwrap();
    assert_eq!(stat(&mut node, "a"), None);
}
