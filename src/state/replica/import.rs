//! The follower's side of a rebuild from a diff. The store requests one part at a time, and after a
//! restart requests only what it still lacks.

use bytes::Bytes;

use super::base::SnapshotBase;
use super::event::ReplicaEffect;
use super::follower::ReplicaFollower;
use crate::id::NodeId;
use crate::wire::replicas::{LogPoint, ReplicaMessageKind};

pub struct ReplicaImport {
    /// The primary's epoch and round that started the import.
    from: (u64, u64),
    base: LogPoint,
    /// Identifies the import in effects and events.
    id: u64,
    /// The part that is being requested or imported.
    number: u64,
    /// The unanswered request, or `None` while the store is importing a part.
    asked: Option<Bytes>,
}

impl ReplicaFollower {
    /// Handles `BeginDiff`: starts an import, or repeats the pending request if this round has started
    /// one.
    pub fn import_begin(&mut self, base: &mut SnapshotBase, owner: NodeId, at: LogPoint) {
        let from = (base.promised.0, self.round);
        if let Some(import) = self.import.as_ref().filter(|import| import.from == from) {
            let number = import.number;
            if let Some(request) = import.asked.clone() {
                base.send(
                    owner,
                    base.promised,
                    self.round,
                    ReplicaMessageKind::Want { number },
                    request,
                );
            }
            return;
        }
        if self.has_acked() {
            // The message was delayed, or the acknowledgement was lost. Starting another import
            // would revoke that acknowledgement.
            self.due = true;
            return;
        }
        base.blank = true;
        base.imports += 1;
        let id = base.imports;
        self.import = Some(ReplicaImport { from, base: at, id, number: 0, asked: None });
        base.out.push(ReplicaEffect::ImportBegin { round: id, base: at });
    }

    /// Forwards the store's request for the next part to the primary.
    pub fn import_wants(&mut self, base: &mut SnapshotBase, id: u64, request: Bytes) {
        let Some(import) = self.import.as_mut().filter(|import| import.id == id) else { return };
        import.number += 1;
        import.asked = Some(request.clone());
        let (number, from) = (import.number, import.from);
        if let Some(owner) = self.owner().filter(|_| from == (base.promised.0, self.round)) {
            base.send(
                owner,
                base.promised,
                self.round,
                ReplicaMessageKind::Want { number },
                request,
            );
        }
    }

    /// Passes a part from the primary to the store, unless it is stale or a duplicate.
    pub fn import_part(&mut self, base: &mut SnapshotBase, number: u64, part: Bytes) {
        let from = (base.promised.0, self.round);
        let Some(import) = self.import.as_mut() else { return };
        if import.from == from && import.number == number && import.asked.take().is_some() {
            base.out.push(ReplicaEffect::Import { round: import.id, part });
        }
    }

    /// Restarts the log after the import's base.
    pub fn import_done(&mut self, base: &mut SnapshotBase, id: u64) {
        let Some(import) = self.import.take_if(|import| import.id == id) else { return };
        base.reset(import.base);
        if import.from == (base.promised.0, self.round) {
            self.imported(import.base);
        }
    }
}
