//! The follower's side of a rebuild from a diff. The store requests one part at a time, and after a
//! restart requests only what it still lacks.

use bytes::Bytes;
use faasm_types::id::NodeId;
use faasm_wire::state::replicas::{LogPoint, ReplicaMessageKind};

use super::common::ReplicaCore;
use super::event::ReplicaEffect;
use super::follower::ReplicaFollower;

pub struct ReplicaImport {
    /// The primary's epoch and round that started the import.
    origin: (u64, u64),
    base: LogPoint,
    /// Identifies the import in effects and events.
    id: u64,
    /// The part that is being requested or imported.
    number: u64,
    /// The unanswered request, or `None` while the store is importing a part.
    pending_request: Option<Bytes>,
}

impl ReplicaFollower {
    /// Starts an import, or repeats the pending request if this round has started one.
    pub fn on_import_begin(&mut self, core: &mut ReplicaCore, primary: NodeId, base: LogPoint) {
        let origin = (core.max_epoch.0, self.round);
        if let Some(import) = self.import.as_ref().filter(|import| import.origin == origin) {
            if let Some(request) = import.pending_request.clone() {
                let kind = ReplicaMessageKind::DiffRequest { number: import.number };
                core.send(primary, core.max_epoch, self.round, kind, request);
            }
            return;
        }
        if self.has_acked() {
            // The message was delayed, or the acknowledgement was lost. Starting another import
            // would revoke that acknowledgement.
            self.ack_due = true;
            return;
        }
        core.blank = true;
        core.has_diverged |= core.is_accepted() || core.precedes_accepted_loss(base);
        core.last_import_id += 1;
        let id = core.last_import_id;
        self.import = Some(ReplicaImport { origin, base, id, number: 0, pending_request: None });
        core.effects.push(ReplicaEffect::ImportBegin { round: id, base });
    }

    /// Forwards the store's request for the next part to the primary.
    pub fn on_import_request(&mut self, core: &mut ReplicaCore, id: u64, request: Bytes) {
        let Some(import) = self.import.as_mut().filter(|import| import.id == id) else { return };
        import.number += 1;
        import.pending_request = Some(request.clone());
        let (number, origin) = (import.number, import.origin);
        if let Some(primary) = self.primary().filter(|_| origin == (core.max_epoch.0, self.round)) {
            let kind = ReplicaMessageKind::DiffRequest { number };
            core.send(primary, core.max_epoch, self.round, kind, request);
        }
    }

    /// Passes a part from the primary to the store, unless it is stale or a duplicate.
    pub fn on_import_part(&mut self, core: &mut ReplicaCore, number: u64, part: Bytes) {
        let origin = (core.max_epoch.0, self.round);
        let Some(import) = self.import.as_mut() else { return };
        if import.origin == origin
            && import.number == number
            && import.pending_request.take().is_some()
        {
            core.effects.push(ReplicaEffect::Import { round: import.id, part });
        }
    }

    /// Restarts the log after the import's base.
    pub fn on_import_done(&mut self, core: &mut ReplicaCore, id: u64) {
        let Some(import) = self.import.take_if(|import| import.id == id) else { return };
        core.reset(import.base);
        if import.origin == (core.max_epoch.0, self.round) {
            self.on_imported(import.base);
        }
    }
}
