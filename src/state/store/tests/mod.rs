//! Tests of the store on real files.

mod checkpoint_size;
mod durability;
mod evidence;
mod faults;
mod file_size;
mod large_pushes;
mod local_read;
mod model;
mod rebuild;
mod repairs;
mod rows;
mod salvage;
mod semantics;
mod support;

use faasm_wire::state::{
    ByteExtent, OpRejection, OwnerResponse, PullOp, PushOp, ValueOp, WriteCondition, WriteOp,
};

use super::*;
use crate::values::OpDecision;
use support::{StoreFixture, push, stat, temp_dir};

#[test]
fn writes_survive_a_restart() {
    let dir = temp_dir();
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
        node = node.restart();
    }
    assert_eq!(node.write("a", WriteOp::Create { len: 1 }).unwrap_err(), OpRejection::Exists);
    node.write("a", WriteOp::Delete { condition: WriteCondition::Any }).unwrap();
    assert_eq!(stat(&mut node, "a"), None);
}
