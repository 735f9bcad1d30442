//! Finds the references to its children's objects in an actor's memory, as a conservative garbage
//! collector does: whatever looks like one counts. Pure.

use std::collections::BTreeSet;

use faasm_wire::objects::ActorBranch;
use memchr::memmem::Finder;

/// Adjacent parts of a memory must overlap by this much, which a branch and a marker take as text.
pub const OVERLAP_BYTES: usize = 16;

/// Recognizes a reference both as bytes and as the hexadecimal text that SDKs print.
pub struct ReferenceScanner {
    binary: Finder<'static>,
    text: Finder<'static>,
    pub found: BTreeSet<ActorBranch>,
}

impl ReferenceScanner {
    pub fn new(marker: [u8; 4]) -> Self {
        let text = format!("{:08x}", u32::from_be_bytes(marker));
        Self {
            binary: Finder::new(&marker).into_owned(),
            text: Finder::new(&text).into_owned(),
            found: BTreeSet::new(),
        }
    }

    pub fn scan(&mut self, bytes: &[u8]) {
        let binary =
            self.binary.find_iter(bytes).filter_map(|at| bytes[..at].last_chunk().copied());
        let text = self.text.find_iter(bytes).filter_map(|at| {
            let digits = std::str::from_utf8(bytes[..at].last_chunk::<8>()?).ok()?;
            u32::from_str_radix(digits, 16).ok().map(u32::to_be_bytes)
        });
        self.found.extend(binary.chain(text).map(|branch| ActorBranch(u32::from_le_bytes(branch))));
    }
}

#[cfg(test)]
mod tests {
    use faasm_types::id::{CallId, Incarnation, NodeId};
    use faasm_wire::objects::ObjectRef;

    use super::*;

    const ACTIVATION: CallId = CallId(0x0123_4567_89ab_cdef_1122_3344_5566_7788);

    fn object_of(activation: CallId, branch: u32) -> ObjectRef {
        let id = ActorBranch(branch).tree(activation).0;
        ObjectRef { id, len: 1, origin: NodeId(1), incarnation: Incarnation(1) }
    }

    #[test]
    fn references_are_found_as_bytes_and_as_text_at_any_offset() {
        let mut memory = vec![0; 3];
        memory.extend(object_of(ACTIVATION, 0xa1b2_c3d4).to_bytes());
        memory.extend(format!("see {}", object_of(ACTIVATION, 2)).bytes());
        memory.extend(object_of(CallId(!ACTIVATION.0), 3).to_bytes());
        let mut scanner = ReferenceScanner::new(ActorBranch::marker(ACTIVATION));
        scanner.scan(&memory);
        assert_eq!(scanner.found, BTreeSet::from([ActorBranch(2), ActorBranch(0xa1b2_c3d4)]));
    }
}
