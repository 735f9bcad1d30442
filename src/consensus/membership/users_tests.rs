use super::*;

fn name(name: &str) -> Name {
    Name::new(name).unwrap()
}

fn token(text: &str, expires_ms: u64) -> UserToken {
    UserToken { hash: TokenHash::of(text), label: String::new(), created_ms: 1, expires_ms }
}

fn put(user: &str, role: UserRole) -> UserCommand {
    let quotas = UserQuotas::default();
    UserCommand::Put { name: user.into(), role, quotas, now_ms: 5, new: true }
}

fn give(user: &str, token: UserToken) -> UserCommand {
    UserCommand::PutToken { name: user.into(), token }
}

fn founded() -> UserTable {
    let mut users = UserTable::default();
    users.found(Some(TokenHash::of("first")), 1);
    users
}

#[test]
fn a_new_cluster_has_one_admin_and_needs_no_tokens_until_a_user_is_made() {
    let mut users = founded();
    let (owner, admin) = users.owner(TokenHash::of("first"), 10).unwrap();
    assert_eq!((owner.as_str(), admin.role), (FIRST_ADMIN, UserRole::Admin));
    assert!(!users.tokens_needed());
    assert_eq!(users.change(put("alice", UserRole::User)), CommandResponse::Done);
    assert!(users.tokens_needed());
    assert!(matches!(users.change(put("alice", UserRole::User)), CommandResponse::Refused(_)));
}

#[test]
fn a_token_is_its_users_until_it_expires_or_is_revoked_or_the_user_goes() {
    let mut users = founded();
    users.change(put("alice", UserRole::User));
    assert_eq!(users.change(give("alice", token("a", 100))), CommandResponse::Done);
    assert_eq!(users.change(give("alice", token("b", 0))), CommandResponse::Done);
    let owner = |users: &UserTable, text: &str, now| {
        users.owner(TokenHash::of(text), now).map(|(name, _)| name.to_string())
    };
    assert_eq!(owner(&users, "a", 99).as_deref(), Some("alice"));
    assert_eq!(owner(&users, "a", 100), None);
    assert_eq!(owner(&users, "b", u64::MAX).as_deref(), Some("alice"));
    assert_eq!(owner(&users, "c", 1), None);
    let revoke =
        UserCommand::RemoveToken { name: "alice".into(), token: TokenHash::of("b").name() };
    assert_eq!(users.change(revoke.clone()), CommandResponse::Done);
    assert_eq!(users.change(revoke), CommandResponse::NotFound);
    assert_eq!(owner(&users, "b", 1), None);
    assert_eq!(users.change(UserCommand::Remove { name: "alice".into() }), CommandResponse::Done);
    assert_eq!(owner(&users, "a", 1), None);
    assert_eq!(users.tokens.len(), 1);
}

#[test]
fn a_token_of_one_user_cannot_be_given_to_another() {
    let mut users = founded();
    users.change(put("bob", UserRole::User));
    assert!(matches!(users.change(give("bob", token("first", 0))), CommandResponse::Refused(_)));
    assert_eq!(users.owner(TokenHash::of("first"), 1).unwrap().0.as_str(), FIRST_ADMIN);
}

#[test]
fn the_last_admin_stays_an_admin() {
    let mut users = founded();
    let change = |users: &mut UserTable, role| {
        let quotas = UserQuotas::default();
        let name = FIRST_ADMIN.to_owned();
        users.change(UserCommand::Put { name, role, quotas, now_ms: 1, new: false })
    };
    assert!(matches!(change(&mut users, UserRole::User), CommandResponse::Refused(_)));
    let remove = UserCommand::Remove { name: FIRST_ADMIN.into() };
    assert!(matches!(users.change(remove.clone()), CommandResponse::Refused(_)));
    users.change(put("root", UserRole::Admin));
    assert!(
        matches!(users.change(remove.clone()), CommandResponse::Refused(_)),
        "root has no token"
    );
    assert!(matches!(change(&mut users, UserRole::User), CommandResponse::Refused(_)));
    users.change(give("root", token("root", 0)));
    assert_eq!(users.change(remove), CommandResponse::Done);
    assert_eq!(users.owner(TokenHash::of("first"), 1), None);
}

#[test]
fn an_admin_can_always_enter() {
    let mut users = UserTable::default();
    users.found(None, 1);
    assert!(matches!(users.change(put("alice", UserRole::User)), CommandResponse::Refused(_)));
    users.change(give(FIRST_ADMIN, token("one", 0)));
    let revoke = |token: String| UserCommand::RemoveToken { name: FIRST_ADMIN.into(), token };
    assert_eq!(
        users.change(revoke(String::new())),
        CommandResponse::Done,
        "tokens are not required yet"
    );
    users.change(give(FIRST_ADMIN, token("one", 0)));
    assert_eq!(users.change(put("alice", UserRole::User)), CommandResponse::Done);
    users.change(give(FIRST_ADMIN, token("two", 0)));
    assert!(matches!(users.change(revoke(String::new())), CommandResponse::Refused(_)));
    let first = TokenHash::of("one").name();
    assert_eq!(users.change(revoke(first)), CommandResponse::Done);
    assert!(matches!(
        users.change(revoke(TokenHash::of("two").name())),
        CommandResponse::Refused(_)
    ));
    assert!(users.owner(TokenHash::of("two"), 1).is_some());
}

#[test]
fn names_and_numbers_are_bounded() {
    let mut users = founded();
    assert!(matches!(users.change(put("../x", UserRole::User)), CommandResponse::Refused(_)));
    users.change(put("alice", UserRole::User));
    for n in 0..MAX_TOKENS {
        assert_eq!(users.change(give("alice", token(&n.to_string(), 0))), CommandResponse::Done);
    }
    assert!(matches!(users.change(give("alice", token("x", 0))), CommandResponse::Refused(_)));
    let long = UserToken { label: "x".repeat(MAX_LABEL + 1), ..token("y", 0) };
    assert!(matches!(users.change(give("admin", long)), CommandResponse::Refused(_)));
}

#[test]
fn a_snapshot_brings_all_back() {
    let mut users = founded();
    users.change(put("alice", UserRole::User));
    users.change(give("alice", token("a", 0)));
    let restored = UserTable::restore(users.image(), |_| None).unwrap();
    assert_eq!(restored, users);
    assert_eq!(restored.owner(TokenHash::of("a"), 1).unwrap().0, &name("alice"));
}
