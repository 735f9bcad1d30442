use super::*;

fn key(n: u8) -> KeyHash {
    KeyHash([n; 32])
}

fn member(node: u64) -> ClusterMember {
    let port = 7000 + node;
    ClusterMember {
        node: NodeId(node),
        quic: format!("10.0.0.1:{port}"),
        http: format!("10.0.0.2:{port}"),
        keys: Vec::new(),
        draining: false,
    }
}

fn ca(generation: u64, previous: Option<&str>) -> ClusterCa {
    ClusterCa {
        generation,
        cert_pem: format!("cert {generation}"),
        key_pem: "key".into(),
        previous: previous.map(str::to_owned),
    }
}

fn bootstrapped(count: u64) -> MemberTable {
    let mut members = MemberTable::default();
    let found = MemberCommand::Bootstrap {
        members: (1..=count).map(member).collect(),
        ca: Some(ca(1, None)),
        admin: None,
        now_ms: 1,
    };
    assert_eq!(members.apply(found.clone()), CommandResponse::Done);
    assert!(matches!(members.apply(found), CommandResponse::Rejected(_)));
    members
}

fn token(members: &mut MemberTable, uses: u32) -> TokenHash {
    let hash = TokenHash::of("t");
    let token = JoinToken { hash, expires_ms: 1000, uses };
    assert_eq!(members.apply(MemberCommand::PutJoinToken(token)), CommandResponse::Done);
    hash
}

fn join(n: u8, token: TokenHash, now_ms: u64) -> MemberCommand {
    let member = member(u64::from(n));
    MemberCommand::Join {
        token,
        key: key(n),
        quic: member.quic,
        http: member.http,
        replaces: None,
        now_ms,
    }
}

#[test]
fn a_join_uses_up_its_token_and_a_repeat_gets_the_same_id() {
    let mut members = bootstrapped(3);
    let token = token(&mut members, 1);
    assert_eq!(members.apply(join(9, token, 10)), CommandResponse::Joined(NodeId(4)));
    assert_eq!(members.apply(join(9, token, 10)), CommandResponse::Joined(NodeId(4)));
    assert!(matches!(members.apply(join(8, token, 10)), CommandResponse::Rejected(_)));
    assert_eq!(members.get(NodeId(4)).unwrap().keys, [key(9)]);
    assert!(members.join_tokens().is_empty());
}

#[test]
fn an_unknown_revoked_or_expired_token_is_rejected() {
    let mut members = bootstrapped(1);
    let rejected = |response| matches!(response, CommandResponse::Rejected(_));
    assert!(rejected(members.apply(join(9, TokenHash::of("guess"), 10))));
    let good = token(&mut members, 5);
    assert!(rejected(members.apply(join(9, good, 1000))));
    token(&mut members, 5);
    assert_eq!(
        members.apply(MemberCommand::RemoveJoinToken(good.short_id())),
        CommandResponse::Done
    );
    assert!(rejected(members.apply(join(9, good, 10))));
    assert_eq!(members.all().len(), 1);
}

#[test]
fn the_removal_of_a_node_does_not_end_its_drain() {
    let (mut members, node) = (bootstrapped(3), NodeId(3));
    assert!(!members.is_leaving(node) && !members.is_leaving(NodeId(4)));
    members.apply(MemberCommand::SetDraining { node, draining: true });
    assert!(members.is_leaving(node));
    assert_eq!(members.apply(MemberCommand::Remove { node }), CommandResponse::Done);
    assert!(members.is_leaving(node) && !members.is_leaving(NodeId(2)));
}

#[test]
fn node_ids_are_never_reused() {
    let mut members = bootstrapped(2);
    let token = token(&mut members, 5);
    members.apply(join(9, token, 10));
    assert_eq!(members.apply(MemberCommand::Remove { node: NodeId(3) }), CommandResponse::Done);
    assert!(members.was_removed(NodeId(3)) && !members.was_removed(NodeId(4)));
    assert_eq!(members.apply(join(9, token, 10)), CommandResponse::Joined(NodeId(4)));
    assert!(
        members.authorize_session(NodeId(3), None).unwrap_err().to_string().contains("was removed")
    );
}

#[test]
fn an_address_that_is_taken_is_rejected_unless_its_node_is_replaced() {
    let mut members = bootstrapped(2);
    let token = token(&mut members, 5);
    let mut command = join(1, token, 10);
    let CommandResponse::Rejected(reason) = members.apply(command.clone()) else { panic!() };
    assert!(reason.contains("--replace n1"), "{reason}");
    if let MemberCommand::Join { replaces, .. } = &mut command {
        *replaces = Some(NodeId(1));
    }
    assert_eq!(members.apply(command), CommandResponse::Joined(NodeId(3)));
    assert!(members.was_removed(NodeId(1)));
}

#[test]
fn the_first_key_of_an_initial_member_is_pinned() {
    let mut members = bootstrapped(2);
    assert_eq!(members.authorize_session(NodeId(1), Some(key(1))), Ok(true));
    assert_eq!(members.authorize_session(NodeId(1), Some(key(1))), Ok(false));
    assert!(members.authorize_session(NodeId(1), Some(key(2))).is_err());
}

#[test]
fn a_key_is_rotated_by_adding_the_new_one_and_dropping_the_old() {
    let mut members = bootstrapped(2);
    let (node, other) = (NodeId(1), NodeId(2));
    for n in 1..=3 {
        assert_eq!(
            members.apply(MemberCommand::AddKey { node, key: key(n) }),
            CommandResponse::Done
        );
    }
    assert_eq!(members.get(node).unwrap().keys, [key(1), key(3)]);
    let stolen = MemberCommand::AddKey { node: other, key: key(3) };
    assert!(matches!(members.apply(stolen), CommandResponse::Rejected(_)));
    assert_eq!(
        members.apply(MemberCommand::RetainKey { node, key: key(3) }),
        CommandResponse::Done
    );
    assert_eq!(members.get(node).unwrap().keys, [key(3)]);
    let gone = MemberCommand::RetainKey { node, key: key(1) };
    assert!(matches!(members.apply(gone), CommandResponse::Rejected(_)));
}

#[test]
fn the_authority_is_replaced_one_generation_at_a_time() {
    let mut members = bootstrapped(1);
    let mut set = |authority| members.apply(MemberCommand::SetCa(authority));
    assert!(matches!(set(ca(3, None)), CommandResponse::Rejected(_)));
    assert_eq!(set(ca(2, Some("cert 1"))), CommandResponse::Done);
    assert!(matches!(set(ca(2, Some("cert 0"))), CommandResponse::Rejected(_)));
    assert_eq!(set(ca(2, None)), CommandResponse::Done);
    assert_eq!(members.ca().unwrap().previous, None);
}

#[test]
fn the_last_node_cannot_be_removed() {
    let mut members = bootstrapped(1);
    let remove = MemberCommand::Remove { node: NodeId(1) };
    assert!(matches!(members.apply(remove), CommandResponse::Rejected(_)));
    assert_eq!(members.apply(MemberCommand::Remove { node: NodeId(7) }), CommandResponse::NotFound);
}

#[test]
fn a_worker_node_never_stands_in_for_a_storage_node() {
    let mut members = bootstrapped(1);
    let token = token(&mut members, 9);
    let mut join_worker = |n: u8, replaces: Option<u64>| {
        let ClusterMember { quic, http, .. } = member(n.into());
        let replaces = replaces.map(NodeId);
        members.apply(MemberCommand::JoinWorker {
            token,
            key: key(n),
            quic,
            http,
            replaces,
            now_ms: 1,
        })
    };
    assert!(matches!(join_worker(2, Some(1)), CommandResponse::Rejected(_)));
    assert_eq!(join_worker(2, None), CommandResponse::Joined(NodeId(2)));
    assert_eq!(join_worker(2, None), CommandResponse::Joined(NodeId(2)));
    assert_eq!(join_worker(3, Some(2)), CommandResponse::Joined(NodeId(3)));
    assert_eq!(members.workers(), &BTreeSet::from([NodeId(3)]));

    let storage = NodeId(1);
    assert!(matches!(
        members.apply(MemberCommand::Remove { node: storage }),
        CommandResponse::Rejected(_)
    ));
    assert_eq!(
        members.apply(MemberCommand::ExpireWorker { node: storage }),
        CommandResponse::NotFound
    );
    assert_eq!(
        members.apply(MemberCommand::ExpireWorker { node: NodeId(3) }),
        CommandResponse::Done
    );
    assert!(members.workers().is_empty() && members.was_removed(NodeId(3)));
}
