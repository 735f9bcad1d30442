use faasm_types::id::{BlobHash, Incarnation, NodeId};
use faasm_wire::actors::ActorMode;
use faasm_wire::consensus::{ConsensusCommand, LogProposal, RequestId};
use faasm_wire::function::VersionRelease;
use faasm_wire::function::versions::{import_command, put_command};

use super::*;
use crate::entry::encode_entry;
use crate::pinned_versions::MAX_PINNED_VERSIONS;
use crate::shared::LocalReplica;
use crate::testnet::{key, put};

/// A state machine, and a replica that follows its changes.
struct Registry {
    machine: StateMachine,
    replica: LocalReplica,
}

impl Registry {
    fn new() -> Self {
        Self { machine: StateMachine::default(), replica: LocalReplica::new() }
    }

    fn at_version(version: u16) -> Self {
        let mut registry = Self::new();
        let table = serde_json::json!({ "version": version, "nodes": {} });
        registry.machine.protocol = Arc::new(serde_json::from_value(table).unwrap());
        registry
    }

    fn apply(&mut self, command: ConsensusCommand) -> CommandResponse {
        let index = self.machine.applied() + 1;
        let id = RequestId { node: NodeId(1), incarnation: Incarnation(1), number: index };
        let entry = encode_entry(&LogProposal { id, command });
        let applied = self.machine.apply(index, &entry).unwrap();
        self.replica.apply_changes(applied.changes);
        applied.response
    }

    fn upload(&mut self, name: &str, entry: &FunctionEntry) {
        let response = self.apply(put_command(&key(name), entry, PutCondition::Always));
        assert!(matches!(response, CommandResponse::Version(_)), "{response:?}");
    }

    /// Releases the version of `f` that this log index registered.
    fn release(&mut self, index: u64) -> CommandResponse {
        let release = VersionRelease { user: "alice".into(), name: "f".into(), index };
        self.apply(ConsensusCommand::ReleaseVersion(Box::new(release)))
    }

    /// The retained numbers, on which the machine, its snapshot and the replica must agree.
    fn numbers(&self, name: &str) -> Vec<u64> {
        assert_eq!(StateMachine::restore(&self.machine.snapshot()).unwrap(), self.machine);
        let own = self.machine.retained_versions().filter(|(other, _)| **other == key(name));
        let versions: Vec<_> = own.map(|(_, entry)| entry.clone()).collect();
        let published = self.replica.versions.lock().get(&key(name)).cloned();
        assert_eq!(published.unwrap_or_default(), versions);
        versions.iter().map(|entry| entry.meta.number).collect()
    }
}

/// An entry with a module of 100 bytes.
fn entry(module: u64) -> FunctionEntry {
    let ConsensusCommand::PutFunction { entry, .. } = put("f") else { panic!("not a put") };
    FunctionEntry { wasm: BlobHash::of(&module.to_le_bytes()), size: 100, ..entry }
}

#[test]
fn the_last_ten_versions_are_retained_until_the_function_is_deleted() {
    let mut registry = Registry::new();
    (1..=12).for_each(|module| registry.upload("f", &entry(module)));
    assert_eq!(registry.numbers("f"), Vec::from_iter(3..=12));
    registry.apply(ConsensusCommand::DeleteFunction { user: "alice".into(), name: "f".into() });
    assert!(registry.numbers("f").is_empty());
    registry.upload("f", &entry(1));
    assert_eq!(registry.numbers("f"), [1]);
}

#[test]
fn uploads_in_an_old_log_count_as_one_version() {
    let mut registry = Registry::new();
    (0..3).for_each(|_| drop(registry.apply(put("f"))));
    assert_eq!(registry.numbers("f"), [1]);
    assert_eq!(registry.machine.versions_section(), None);
    registry.upload("f", &entry(1));
    assert_eq!(registry.numbers("f"), [1, 2]);
}

#[test]
fn a_change_to_a_replaced_version_is_not_applied() {
    let mut registry = Registry::new();
    let mut put_if =
        |index| registry.apply(put_command(&key("f"), &entry(1), PutCondition::IfCurrent(index)));
    assert_eq!(put_if(None), CommandResponse::Version(1));
    assert_eq!(put_if(None), CommandResponse::NotFound);
    assert_eq!(put_if(Some(1)), CommandResponse::Version(2));
    assert_eq!(put_if(Some(1)), CommandResponse::NotFound);
    assert_eq!(registry.numbers("f"), [1, 2]);
}

#[test]
fn a_rollback_needs_its_source() {
    let mut registry = Registry::new();
    (1..=11).for_each(|module| registry.upload("f", &entry(module)));
    let mut roll_back = |number| {
        let mut entry = entry(number);
        entry.meta.origin = VersionOrigin::Rollback(number);
        registry.apply(put_command(&key("f"), &entry, PutCondition::Always))
    };
    assert_eq!(roll_back(1), CommandResponse::NotFound);
    assert_eq!(roll_back(2), CommandResponse::Version(12));
}

#[test]
fn an_import_keeps_its_number_and_is_idempotent() {
    let mut registry = Registry::new();
    let mut import = |number, module| {
        let mut entry = entry(module);
        entry.meta.number = number;
        registry.apply(import_command(&key("f"), &entry))
    };
    assert!(matches!(import(0, 1), CommandResponse::Rejected(_)));
    for number in [4, 7, 4, 7] {
        assert_eq!(import(number, number), CommandResponse::Done);
    }
    assert!(matches!(import(7, 8), CommandResponse::Rejected(_)));
    registry.upload("f", &entry(9));
    assert_eq!(registry.numbers("f"), [4, 7, 8]);
}

#[test]
fn history_yields_to_uploads_when_the_registry_is_full() {
    let mut registry = Registry::new();
    let settings = FunctionSettings { directory: "x".repeat(10_000), ..Default::default() };
    let large = FunctionEntry { settings: Arc::new(settings), ..entry(1) };
    (0..3).for_each(|_| registry.upload("small", &entry(1)));
    (0..5).for_each(|_| registry.upload("large", &large));
    // Stands for other functions, and leaves capacity for one large version.
    let others = MAX_REGISTRY_BYTES - registry.machine.registry_bytes - 15_000;
    registry.machine.registry_bytes += others;
    registry.upload("new", &entry(1));
    registry.machine.registry_bytes -= others;
    assert_eq!(registry.numbers("large"), [4, 5]);
    assert_eq!(registry.numbers("small"), [1, 2, 3]);
}

#[test]
fn a_quota_drops_the_oldest_modules_but_never_the_previous_version() {
    let trim = |modules: &[u64], quota| {
        let mut registry = Registry::new();
        modules.iter().for_each(|module| registry.upload("f", &entry(*module)));
        let StateMachine { history, functions, .. } = &mut registry.machine;
        let context = RetentionContext { current: functions, keeps_modules: false };
        history.trim_to_quota(&key("f").user, quota, context);
        Vec::from_iter(history.of(&key("f")).iter().map(|entry| entry.meta.number))
    };
    assert_eq!(trim(&[1, 2, 3, 4, 5], 500), [1, 2, 3, 4]);
    assert_eq!(trim(&[1, 2, 3, 4, 5], 399), [3, 4]);
    assert_eq!(trim(&[1, 2, 3, 4, 5], 100), [4]);
    assert_eq!(trim(&[5, 2, 2, 4, 5], 200), [1, 4], "version 1 shares the current module");
}

#[test]
fn changes_of_settings_displace_modules_only_before_version_13() {
    let retained = |version| {
        let mut registry = Registry::at_version(version);
        (1..=11).chain([11; 19]).for_each(|module| registry.upload("f", &entry(module)));
        registry.numbers("f")
    };
    assert_eq!(retained(12), Vec::from_iter(21..=30));
    assert_eq!(retained(13), Vec::from_iter((2..=10).chain(21..=30)));
}

#[test]
fn the_previous_module_outlasts_changes_of_settings_when_space_is_scarce() {
    let mut registry = Registry::at_version(13);
    [1, 2, 3, 3, 3].into_iter().for_each(|module| registry.upload("f", &entry(module)));
    let StateMachine { history, functions, .. } = &mut registry.machine;
    let context = RetentionContext { current: functions, keeps_modules: true };
    assert_eq!(history.trim_to_quota(&key("f").user, 100, context), [(key("f"), 1)]);
    assert_eq!(history.trim_to_registry(0, context), [3, 4, 2].map(|number| (key("f"), number)));
}

fn actor_entry(module: u64) -> FunctionEntry {
    let settings = FunctionSettings { actor: Some(ActorMode::Durable), ..Default::default() };
    FunctionEntry { settings: Arc::new(settings), ..entry(module) }
}

#[test]
fn versions_of_an_actor_function_are_dropped_only_once_they_are_released() {
    let mut registry = Registry::at_version(13);
    (1..=13).for_each(|module| registry.upload("f", &actor_entry(module)));
    assert_eq!(registry.release(13), CommandResponse::NotFound, "new actors use the current one");
    assert_eq!([2, 5].map(|index| registry.release(index)), [const { CommandResponse::Done }; 2]);
    assert_eq!(registry.numbers("f"), Vec::from_iter((1..=13).filter(|number| *number != 2)));
    let StateMachine { history, functions, .. } = &mut registry.machine;
    let context = RetentionContext { current: functions, keeps_modules: true };
    assert_eq!(history.clone().trim_to_quota(&key("f").user, 1, context), [(key("f"), 5)]);
    assert_eq!(history.trim_to_registry(0, context), [(key("f"), 5)]);
}

#[test]
fn uploads_are_rejected_while_too_many_versions_are_pinned() {
    let (mut registry, mut entry) = (Registry::at_version(13), actor_entry(1));
    // As in a rollback to a released version, whose copy must be pinned again.
    entry.meta.released = true;
    (0..=MAX_PINNED_VERSIONS).for_each(|_| registry.upload("f", &entry));
    let response = registry.apply(put_command(&key("f"), &entry, PutCondition::Always));
    assert!(matches!(response, CommandResponse::OverQuota(_)), "{response:?}");
    registry.release(1);
    registry.upload("f", &entry);
}
