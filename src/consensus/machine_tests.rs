use super::*;
use crate::entry::encode_entry;
use crate::testnet::{key, put};

fn request(node: u64, incarnation: u64, number: u64) -> RequestId {
    RequestId { node: NodeId(node), incarnation: Incarnation(incarnation), number }
}

fn apply(
    machine: &mut StateMachine,
    index: u64,
    id: RequestId,
    command: ConsensusCommand,
) -> AppliedEntry {
    machine.apply(index, &encode_entry(&LogProposal { id, command })).unwrap()
}

fn open(node: u64, incarnation: u64) -> ConsensusCommand {
    ConsensusCommand::OpenSession {
        node: NodeId(node),
        incarnation: Incarnation(incarnation),
        http: format!("http-{node}"),
        log_id: 1,
        key: None,
    }
}

fn session(node: u64, incarnation: u64, opened: u64) -> SessionId {
    SessionId { node: NodeId(node), incarnation: Incarnation(incarnation), opened }
}

#[test]
fn a_functions_version_is_the_index_of_its_upload() {
    let mut machine = StateMachine::default();
    let outcome = apply(&mut machine, 7, request(1, 1, 1), put("f"));
    let entry = machine.functions()[&key("f")].clone();
    assert_eq!(entry.version, 7);
    assert_eq!(
        outcome,
        AppliedEntry {
            id: request(1, 1, 1),
            index: 7,
            response: CommandResponse::Done,
            changes: vec![MachineChange::Function(key("f"), Some(entry))],
        }
    );
    apply(&mut machine, 9, request(1, 1, 2), put("f"));
    assert_eq!(machine.functions()[&key("f")].version, 9);
    let delete = || ConsensusCommand::DeleteFunction { user: "alice".into(), name: "f".into() };
    let gone = apply(&mut machine, 10, request(1, 1, 3), delete());
    assert_eq!(gone.changes, vec![MachineChange::Function(key("f"), None)]);
    let again = apply(&mut machine, 11, request(1, 1, 4), delete());
    assert_eq!((again.response, again.changes), (CommandResponse::NotFound, vec![]));
    assert_eq!((machine.registry_bytes, machine.applied()), (0, 11));
}

#[test]
fn a_duplicate_changes_nothing_and_gets_the_original_response() {
    let mut machine = StateMachine::default();
    apply(&mut machine, 7, request(1, 1, 1), put("f"));
    let repeat = apply(&mut machine, 8, request(1, 1, 1), put("f"));
    assert_eq!((repeat.index, repeat.response, repeat.changes), (7, CommandResponse::Done, vec![]));
    assert_eq!(machine.functions()[&key("f")].version, 7);
    assert_eq!(machine.cached_response(request(1, 1, 1)), Some((7, CommandResponse::Done)));
}

#[test]
fn names_pins_and_sizes_are_checked() {
    let mut machine = StateMachine::default();
    let ConsensusCommand::PutFunction { entry, .. } = put("f") else { panic!() };
    let bad = |user: &str, name: &str, pins: usize| {
        let mut entry = entry.clone();
        entry.options.pin = vec![NodeId(1); pins];
        ConsensusCommand::PutFunction { user: user.into(), name: name.into(), entry }
    };
    let cases = [bad("../x", "f", 0), bad("alice", "", 0), bad("alice", "f", MAX_PINNED_NODES + 1)];
    for (number, command) in cases.into_iter().enumerate() {
        let outcome = apply(&mut machine, 5, request(1, 1, number as u64 + 1), command);
        assert!(matches!(outcome.response, CommandResponse::Rejected(_)), "{outcome:?}");
    }
    machine.registry_bytes = MAX_REGISTRY_BYTES;
    let full = apply(&mut machine, 9, request(1, 1, 9), put("f"));
    assert!(
        matches!(&full.response, CommandResponse::Rejected(why) if why.contains("registry is full"))
    );
    assert!(machine.functions().is_empty());
}

#[test]
fn a_new_incarnation_replaces_the_session_and_an_old_one_is_rejected() {
    let mut machine = StateMachine::default();
    apply(&mut machine, 5, request(2, 1, 1), open(2, 1));
    let outcome = apply(&mut machine, 6, request(2, 3, 1), open(2, 3));
    let opened = LiveSession { id: session(2, 3, 6), http: "http-2".into() };
    assert_eq!(
        outcome.changes,
        vec![
            MachineChange::SessionEnded(session(2, 1, 5)),
            MachineChange::SessionOpened(opened.clone())
        ]
    );
    let late = apply(&mut machine, 7, request(2, 2, 1), open(2, 2));
    let reason = match late.response {
        CommandResponse::Rejected(reason) => reason,
        other => panic!("{other:?}"),
    };
    assert!(reason.contains("n2 previously ran as incarnation i3, but is now i2"), "{reason}");
    assert_eq!(machine.session(NodeId(2)), Some(&opened));
    let foreign = apply(&mut machine, 8, request(1, 1, 1), open(2, 4));
    assert!(matches!(foreign.response, CommandResponse::Rejected(_)), "n1 opened a session of n2");
}

#[test]
fn a_retry_by_the_same_incarnation_keeps_the_session() {
    let mut machine = StateMachine::default();
    apply(&mut machine, 5, request(2, 1, 1), open(2, 1));
    let again = apply(&mut machine, 6, request(2, 1, 2), open(2, 1));
    assert_eq!((again.response, again.changes), (CommandResponse::Done, vec![]));
    assert_eq!(machine.session(NodeId(2)).unwrap().id, session(2, 1, 5));
}

#[test]
fn an_expiry_ends_the_session_it_names_and_no_later_one() {
    let mut machine = StateMachine::default();
    let expire = |opened| ConsensusCommand::ExpireSession { session: session(2, 1, opened) };
    apply(&mut machine, 5, request(2, 1, 1), open(2, 1));
    let outcome = apply(&mut machine, 6, request(1, 1, 1), expire(5));
    assert_eq!(outcome.changes, vec![MachineChange::SessionEnded(session(2, 1, 5))]);
    apply(&mut machine, 7, request(2, 1, 2), open(2, 1));
    let late = apply(&mut machine, 8, request(1, 1, 2), expire(5));
    assert_eq!((late.response, late.changes), (CommandResponse::NotFound, vec![]));
    assert_eq!(machine.session(NodeId(2)).unwrap().id, session(2, 1, 7));
}

#[test]
fn the_last_artifact_recorded_counts_and_their_number_is_bounded() {
    let mut machine = StateMachine::default();
    let hash = |n: u32| BlobHash::of(&n.to_be_bytes());
    let record = |n: u32, artifact: u32| ConsensusCommand::RecordArtifact {
        wasm: hash(n),
        engine: 9,
        artifact: hash(artifact),
    };
    apply(&mut machine, 1, request(1, 1, 1), record(1, 100));
    apply(&mut machine, 2, request(1, 1, 2), record(1, 101));
    assert_eq!(machine.artifacts().collect::<Vec<_>>(), vec![(hash(1), 9, hash(101))]);
    for n in 0..MAX_ARTIFACTS as u32 - 1 {
        let key =
            BlobHash([(n >> 16) as u8, (n >> 8) as u8, n as u8, 7].repeat(8).try_into().unwrap());
        machine.artifacts.insert((key, 9), (3, key));
    }
    let outcome = apply(&mut machine, 4, request(1, 1, 3), record(2, 102));
    assert_eq!(machine.artifacts().count(), MAX_ARTIFACTS);
    assert_eq!(
        outcome.changes[1],
        MachineChange::ArtifactEvicted(hash(1), 9),
        "the oldest is evicted"
    );
}

#[test]
fn a_snapshot_restores_the_state_including_request_ids() {
    let mut machine = StateMachine::default();
    apply(&mut machine, 1, request(1, 1, 1), open(1, 1));
    apply(&mut machine, 2, request(1, 1, 2), put("f"));
    apply(&mut machine, 3, request(2, 4, 9), put("g"));
    let artifact = BlobHash::of(b"a");
    let record = ConsensusCommand::RecordArtifact { wasm: BlobHash::of(b"w"), engine: 1, artifact };
    apply(&mut machine, 4, request(2, 4, 10), record);
    machine.skip(5);
    let restored = StateMachine::restore(&machine.snapshot()).unwrap();
    assert_eq!(restored, machine);
    assert_eq!(restored.cached_response(request(2, 4, 9)), Some((3, CommandResponse::Done)));
}

#[test]
fn an_entry_of_a_newer_build_stops_the_machine() {
    let mut entry = encode_entry(&LogProposal { id: request(1, 1, 1), command: put("f") });
    entry[0] = 2;
    assert!(StateMachine::default().apply(1, &entry).is_err());
}
