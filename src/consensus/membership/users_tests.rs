use super::*;

fn name(name: &str) -> Name {
    Name::new(name).unwrap()
}

fn token(text: &str, expires_ms: u64) -> UserToken {
    UserToken { hash: TokenHash::of(text), label: String::new(), created_ms: 1, expires_ms }
}

fn put(user: &str, role: UserRole) -> UserCommand {
    let quotas = UserQuotas::default();
    UserCommand::Put { name: user.into(), role, quotas, now_ms: 5, must_be_new: true }
}

fn add_token(user: &str, token: UserToken) -> UserCommand {
    UserCommand::PutToken { name: user.into(), token }
}

fn bootstrapped() -> UserTable {
    let mut users = UserTable::default();
    users.bootstrap(Some(TokenHash::of("first")), 1);
    users
}

#[test]
fn a_new_cluster_has_one_admin_and_needs_no_tokens_until_a_user_is_made() {
    let mut users = bootstrapped();
    let (owner, admin) = users.authenticate(TokenHash::of("first"), 10).unwrap();
    assert_eq!((owner.as_str(), admin.role), (FIRST_ADMIN, UserRole::Admin));
    assert!(!users.requires_tokens());
    assert_eq!(users.apply(put("alice", UserRole::User)), CommandResponse::Done);
    assert!(users.requires_tokens());
    assert!(matches!(users.apply(put("alice", UserRole::User)), CommandResponse::Rejected(_)));
}

#[test]
fn a_token_is_valid_until_expiry_revocation_or_user_removal() {
    let mut users = bootstrapped();
    users.apply(put("alice", UserRole::User));
    assert_eq!(users.apply(add_token("alice", token("a", 100))), CommandResponse::Done);
    assert_eq!(users.apply(add_token("alice", token("b", 0))), CommandResponse::Done);
    let owner = |users: &UserTable, text: &str, now| {
        users.authenticate(TokenHash::of(text), now).map(|(name, _)| name.to_string())
    };
    assert_eq!(owner(&users, "a", 99).as_deref(), Some("alice"));
    assert_eq!(owner(&users, "a", 100), None);
    assert_eq!(owner(&users, "b", u64::MAX).as_deref(), Some("alice"));
    assert_eq!(owner(&users, "c", 1), None);
    let revoke =
        UserCommand::RemoveToken { name: "alice".into(), token: TokenHash::of("b").short_id() };
    assert_eq!(users.apply(revoke.clone()), CommandResponse::Done);
    assert_eq!(users.apply(revoke), CommandResponse::NotFound);
    assert_eq!(owner(&users, "b", 1), None);
    assert_eq!(users.apply(UserCommand::Remove { name: "alice".into() }), CommandResponse::Done);
    assert_eq!(owner(&users, "a", 1), None);
    assert_eq!(users.tokens.len(), 1);
}

#[test]
fn a_token_of_one_user_cannot_be_given_to_another() {
    let mut users = bootstrapped();
    users.apply(put("bob", UserRole::User));
    assert!(matches!(
        users.apply(add_token("bob", token("first", 0))),
        CommandResponse::Rejected(_)
    ));
    assert_eq!(users.authenticate(TokenHash::of("first"), 1).unwrap().0.as_str(), FIRST_ADMIN);
}

#[test]
fn the_last_admin_stays_an_admin() {
    let mut users = bootstrapped();
    let change = |users: &mut UserTable, role| {
        let quotas = UserQuotas::default();
        let name = FIRST_ADMIN.to_owned();
        users.apply(UserCommand::Put { name, role, quotas, now_ms: 1, must_be_new: false })
    };
    assert!(matches!(change(&mut users, UserRole::User), CommandResponse::Rejected(_)));
    let remove = UserCommand::Remove { name: FIRST_ADMIN.into() };
    assert!(matches!(users.apply(remove.clone()), CommandResponse::Rejected(_)));
    users.apply(put("root", UserRole::Admin));
    assert!(
        matches!(users.apply(remove.clone()), CommandResponse::Rejected(_)),
        "root has no token"
    );
    assert!(matches!(change(&mut users, UserRole::User), CommandResponse::Rejected(_)));
    users.apply(add_token("root", token("root", 0)));
    assert_eq!(users.apply(remove), CommandResponse::Done);
    assert_eq!(users.authenticate(TokenHash::of("first"), 1), None);
}

#[test]
fn the_last_admin_token_cannot_be_revoked() {
    let mut users = UserTable::default();
    users.bootstrap(None, 1);
    assert!(matches!(users.apply(put("alice", UserRole::User)), CommandResponse::Rejected(_)));
    users.apply(add_token(FIRST_ADMIN, token("one", 0)));
    let revoke = |token: String| UserCommand::RemoveToken { name: FIRST_ADMIN.into(), token };
    assert_eq!(
        users.apply(revoke(String::new())),
        CommandResponse::Done,
        "tokens are not required yet"
    );
    users.apply(add_token(FIRST_ADMIN, token("one", 0)));
    assert_eq!(users.apply(put("alice", UserRole::User)), CommandResponse::Done);
    users.apply(add_token(FIRST_ADMIN, token("two", 0)));
    assert!(matches!(users.apply(revoke(String::new())), CommandResponse::Rejected(_)));
    let first = TokenHash::of("one").short_id();
    assert_eq!(users.apply(revoke(first)), CommandResponse::Done);
    assert!(matches!(
        users.apply(revoke(TokenHash::of("two").short_id())),
        CommandResponse::Rejected(_)
    ));
    assert!(users.authenticate(TokenHash::of("two"), 1).is_some());
}

#[test]
fn names_and_numbers_are_bounded() {
    let mut users = bootstrapped();
    assert!(matches!(users.apply(put("../x", UserRole::User)), CommandResponse::Rejected(_)));
    users.apply(put("alice", UserRole::User));
    for n in 0..MAX_TOKENS {
        assert_eq!(
            users.apply(add_token("alice", token(&n.to_string(), 0))),
            CommandResponse::Done
        );
    }
    assert!(matches!(users.apply(add_token("alice", token("x", 0))), CommandResponse::Rejected(_)));
    let long = UserToken { label: "x".repeat(MAX_LABEL_BYTES + 1), ..token("y", 0) };
    assert!(matches!(users.apply(add_token("admin", long)), CommandResponse::Rejected(_)));
}

#[test]
fn a_snapshot_restores_the_table() {
    let mut users = bootstrapped();
    users.apply(put("alice", UserRole::User));
    users.apply(add_token("alice", token("a", 0)));
    let restored = UserTable::restore(users.snapshot(), |_| None).unwrap();
    assert_eq!(restored, users);
    assert_eq!(restored.authenticate(TokenHash::of("a"), 1).unwrap().0, &name("alice"));
}

fn add_read_only_token(user: &str, text: &str) -> UserCommand {
    UserCommand::put_token(user.into(), token(text, 0), Some(&TokenScope::ReadOnly))
}

fn revoke(user: &str, text: &str) -> UserCommand {
    UserCommand::RemoveToken { name: user.into(), token: TokenHash::of(text).short_id() }
}

#[test]
fn a_scope_lasts_as_long_as_its_token() {
    let mut users = bootstrapped();
    users.apply(put("alice", UserRole::User));
    for removal in [revoke("alice", "r"), UserCommand::Remove { name: "alice".into() }] {
        assert_eq!(users.apply(add_read_only_token("alice", "r")), CommandResponse::Done);
        assert_eq!(users.scope(TokenHash::of("r")), Some(&Arc::new(TokenScope::ReadOnly)));
        assert_eq!(users.apply(removal), CommandResponse::Done);
        assert_eq!(users.scopes_section(), None);
    }
    assert_ne!(users.apply(add_read_only_token(FIRST_ADMIN, "first")), CommandResponse::Done);
    assert_eq!(users.scope(TokenHash::of("first")), None, "a rejected command changes nothing");
}

#[test]
fn a_snapshot_of_the_state_machine_keeps_scopes() {
    use crate::machine::StateMachine;
    let mut users = bootstrapped();
    users.apply(add_read_only_token(FIRST_ADMIN, "r"));
    let machine = StateMachine { users: Arc::new(users), ..StateMachine::default() };
    assert_eq!(StateMachine::restore(&machine.snapshot()).unwrap(), machine);
}

#[test]
fn a_scoped_token_does_not_replace_the_last_admin_token() {
    let mut users = bootstrapped();
    users.apply(put("root", UserRole::Admin));
    users.apply(add_read_only_token("root", "theirs"));
    users.apply(add_read_only_token(FIRST_ADMIN, "own"));
    assert!(matches!(users.apply(revoke(FIRST_ADMIN, "first")), CommandResponse::Rejected(_)));
    assert_eq!(users.apply(revoke(FIRST_ADMIN, "own")), CommandResponse::Done);
}

#[test]
fn an_expired_token_does_not_prevent_a_lockout() {
    let mut users = bootstrapped();
    users.apply(add_token(FIRST_ADMIN, token("until 10", 10)));
    let command = revoke(FIRST_ADMIN, "first");
    assert!(!users.would_lock_out(&command, 9, false));
    assert!(users.would_lock_out(&command, 10, false));
    assert!(!users.would_lock_out(&command, 10, true), "open mode needs no token");
    assert_eq!(users.apply(command), CommandResponse::Done, "existing logs replay as before");
    assert!(users.would_lock_out(&put("alice", UserRole::User), 10, true));
}
