//! A linearizable store with conditional writes, whose responses can be late or lost.

use bytes::Bytes;
use faasm_actor_store::ActorStoreError;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::CallId;
use faasm_wire::actors::failures::MailOrigin;
use faasm_wire::actors::{ActorHeader, ActorId, ActorMode};
use faasm_wire::consensus::cut::CutPhase;

use super::backup::POLL_MS;
use super::clients::{Action, Source, mode_of};
use super::guests::{decode_memory, encode_memory};
use super::spill::records_of;
use super::world::{PlantedBug, World};
use crate::{ActivationEvent, ActorWrite, StoredBacklog, StoredChange, WriteFailure, WriteReceipt};

/// The number of journal records from which the store asks for a compaction.
const MAX_LOG: usize = 12;

#[derive(Default, Clone)]
pub struct StoredActor {
    pub header: ActorHeader,
    pub revision: u128,
    pub memory: Vec<u64>,
    pub journal: Vec<Bytes>,
}

impl StoredActor {
    pub fn backlog(&self) -> StoredBacklog {
        StoredBacklog::replay(self.journal.clone()).expect("the journal should be valid")
    }

    /// The tokens of the alarms and one-way messages that it has failed to handle.
    pub fn dead_letters(&self) -> Vec<u64> {
        let mut failed = self.backlog().failed;
        assert_eq!(
            failed.len(),
            self.header.extension.failed_messages as usize,
            "the header's count"
        );
        failed.retain(|mail| mail.retry_ms.is_none());
        failed.retain(|mail| !matches!(mail.origin, MailOrigin::Undelivered { .. }));
        failed.iter().map(|mail| decode_memory(&mail.input)[0]).collect()
    }
}

/// A write on its way to the store. It can outlive its node.
struct WriteRequest {
    actor: ActorId,
    expected: Option<u128>,
    revision: u128,
    write: ActorWrite,
    /// The instance's memory, for a checkpoint.
    image: Bytes,
    /// Whether it began after the cut of a backup.
    is_stamped: bool,
}

impl World {
    pub fn read(&mut self, id: CallId) {
        let shell = &self.shells[&id];
        if self.is_isolated(shell.node) || self.is_faulty() {
            let error = CallError::new(Errno::Unavailable, "no primary");
            return self.respond(id, ActivationEvent::Read(Err(error)));
        }
        let stored = self.store.get(&shell.actor);
        let mode = match self.bug {
            Some(PlantedBug::KeepsStaleCheckpoint) => ActorMode::Durable,
            _ => mode_of(&shell.actor),
        };
        let found = stored.map(|it| (it.header, mode));
        self.shell(id).revision = stored.map(|it| it.revision);
        self.respond(id, ActivationEvent::Read(Ok(found)));
    }

    pub fn write(&mut self, id: CallId, write: ActorWrite) {
        let shell = &self.shells[&id];
        let phase = self.backup.known_phase(shell.node);
        if phase == Some(CutPhase::Hold) {
            return self.on_shell(id, POLL_MS, move |world| world.write(id, write));
        }
        let is_stamped = phase == Some(CutPhase::Copy);
        let (node, actor, expected) = (shell.node, shell.actor.clone(), shell.revision);
        let is_upgrade = matches!(write.change, StoredChange::Upgrade { .. });
        let captures = is_upgrade || matches!(write.change, StoredChange::Checkpoint { .. });
        let is_commit =
            matches!(&write.change, StoredChange::Append { image, .. } if !image.is_empty());
        assert!(!captures || !shell.is_in_turn, "captured an instance during its turn");
        let has_instance = shell.started.is_some();
        let stored = self.store.get(&actor).map_or(&[][..], |it| &it.memory);
        let image = encode_memory(match write.change {
            StoredChange::Upgrade { .. } if !has_instance => stored,
            _ if captures => &shell.memory,
            _ => &[],
        });
        if is_upgrade && has_instance && !self.workload.save_hook_traps {
            self.on_shell(id, 0, move |world| world.terminate(id, ActivationEvent::Interrupted));
        }
        let shell = &self.shells[&id];
        let rejected = |code| {
            ActivationEvent::Written(Err(WriteFailure::Rejected(CallError::new(code, "injected"))))
        };
        if is_upgrade && self.workload.save_hook_traps {
            return self.on_shell(id, 1, move |world| {
                world.trap(id);
                world.respond(id, rejected(Errno::Failed));
            });
        }
        let exceeds_quota = self.workload.quota_exhausted_until > self.now
            || self.workload.oversized.is_some_and(|token| shell.memory.contains(&token));
        if self.workload.is_disk_full || ((captures || is_commit) && exceeds_quota) {
            let error = match self.workload.is_disk_full {
                true => ActorStoreError::DiskFull,
                false => ActorStoreError::Quota("injected".into()),
            };
            self.workload.rejected_writes += 1;
            if let StoredChange::Append { image, .. } = &write.change {
                self.workload.rejected_tokens.extend(decode_memory(&image.concat()));
            }
            let failure = WriteFailure::Rejected(error.into());
            return self.respond(id, ActivationEvent::Written(Err(failure)));
        }
        if let (Some(owner), StoredChange::Claim) = (write.header.owner, &write.change) {
            self.shell(id).claimed_by = Some(owner);
        }
        let request =
            WriteRequest { actor, expected, revision: self.random_id(), write, image, is_stamped };
        if self.is_isolated(node) || self.is_faulty() {
            self.respond(id, ActivationEvent::Written(Err(WriteFailure::Indeterminate)));
            if let Some(delay) = self.pick(&[None, Some(0), Some(self.between(0..3_000))]) {
                self.after(delay, move |world| _ = world.apply(request));
            }
        } else if is_commit && self.bug == Some(PlantedBug::RepliesBeforeCommit) {
            let receipt = WriteReceipt { mode: ActorMode::Durable, needs_compaction: false };
            self.acknowledge(id, request.revision, Some(receipt));
            self.after(20, move |world| _ = world.apply(request));
        } else {
            self.after(self.latency(), move |world| {
                let (revision, receipt) = (request.revision, world.apply(request));
                world.acknowledge(id, revision, receipt);
            });
        }
    }

    fn acknowledge(&mut self, id: CallId, revision: u128, receipt: Option<WriteReceipt>) {
        if let Some(shell) = self.shells.get_mut(&id).filter(|_| receipt.is_some()) {
            shell.revision = Some(revision);
        }
        self.respond(id, ActivationEvent::Written(receipt.ok_or(WriteFailure::Indeterminate)));
    }

    /// Returns `None` if the condition does not hold.
    fn apply(&mut self, request: WriteRequest) -> Option<WriteReceipt> {
        let WriteRequest { actor, expected, revision, write, image, is_stamped } = request;
        if let Some(at_ms) = write.schedule_wake_ms
            && self.bug != Some(PlantedBug::SchedulesNoWake)
        {
            let token = self.create(Source::Timer, &actor, Action::Wake(at_ms));
            self.after(at_ms.saturating_sub(self.now), move |world| world.submit(token));
        }
        let is_unfenced = self.bug == Some(PlantedBug::CommitsUnconditionally)
            && matches!(write.change, StoredChange::Append { .. });
        if self.store.get(&actor).map(|it| it.revision) != expected && !is_unfenced {
            return None;
        }
        if is_stamped {
            self.preserve(&actor);
        }
        if matches!(write.change, StoredChange::Upgrade { .. }) {
            self.workload.failing_wake_hooks.remove(&actor);
        }
        let mode = mode_of(&actor);
        let mut stored = self.store.remove(&actor).unwrap_or_default();
        (stored.header, stored.revision) = (write.header, revision);
        match write.change {
            StoredChange::Claim => {}
            StoredChange::Append { image, journal } => {
                for token in decode_memory(&image.concat()) {
                    self.check_once(&stored.memory, token);
                    stored.memory.push(token);
                }
                stored.journal.extend(journal);
            }
            StoredChange::Checkpoint { journal }
            | StoredChange::Upgrade { journal, .. }
            | StoredChange::Reset { journal } => {
                (stored.memory, stored.journal) = (decode_memory(&image), records_of(journal));
            }
            StoredChange::Delete => return Some(WriteReceipt { mode, needs_compaction: false }),
        }
        let needs_compaction = stored.journal.len() > MAX_LOG;
        if stored.header.extension.failed_messages > 0 {
            self.workload.dead_letters.extend(stored.dead_letters());
        }
        self.store.insert(actor, stored);
        Some(WriteReceipt { mode, needs_compaction })
    }
}
