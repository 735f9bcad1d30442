use axum::response::IntoResponse;
use faasm_wire::users::{UserCommand, UserToken};
use http::HeaderValue;

use super::*;

fn put(users: &mut UserTable, name: &str, role: UserRole) {
    let quotas = UserQuotas::default();
    users.apply(UserCommand::Put { name: name.into(), role, quotas, now_ms: 1, must_be_new: true });
}

fn add_token(users: &mut UserTable, name: &str, text: &str, expires_ms: u64) {
    let hash = TokenHash::of(text);
    let token = UserToken { hash, label: String::new(), created_ms: 1, expires_ms };
    users.apply(UserCommand::PutToken { name: name.into(), token });
}

/// A cluster with its first admin, and alice if `requires_tokens`.
fn users(tokens_needed: bool) -> UserTable {
    let mut users = UserTable::default();
    users.bootstrap(Some(TokenHash::of("root")), 1);
    if tokens_needed {
        put(&mut users, "alice", UserRole::User);
        add_token(&mut users, "alice", "a", 0);
        add_token(&mut users, "alice", "old", 5);
    }
    users
}

fn directory(users: UserTable, loopback: bool) -> (watch::Sender<Arc<UserTable>>, UserDirectory) {
    let (sender, known) = watch::channel(Arc::new(users));
    (sender, UserDirectory::new(known, loopback))
}

fn authenticate_with(directory: &UserDirectory, header: Option<&str>) -> Result<String, u16> {
    let mut headers = HeaderMap::new();
    headers.insert(HOST, HeaderValue::from_static("localhost"));
    header.map(|value| headers.insert(AUTHORIZATION, HeaderValue::from_str(value).unwrap()));
    let caller = directory.authenticate(&headers);
    caller.map(|p| p.name.to_string()).map_err(|error| error.status().as_u16())
}

#[test]
fn without_users_on_loopback_a_request_is_the_admins_unless_it_shows_a_wrong_token() {
    let (_keep, open) = directory(users(false), true);
    assert_eq!(authenticate_with(&open, None), Ok("admin".into()));
    assert_eq!(authenticate_with(&open, Some("Bearer root")), Ok("admin".into()));
    for wrong in ["Bearer x", "Bearer ", "Bearer", "Basic root", "root", "Bearer root x", ""] {
        assert_eq!(authenticate_with(&open, Some(wrong)), Err(401), "{wrong}");
    }
    let (_keep, unfounded) = directory(UserTable::default(), true);
    assert_eq!(authenticate_with(&unfounded, None), Ok("admin".into()));
}

#[test]
fn an_unknown_token_gets_503_from_a_node_without_a_session() {
    for loopback in [true, false] {
        let (_keep, late) = directory(users(true), loopback);
        let late = late.with_freshness_check(|| false);
        assert_eq!(authenticate_with(&late, Some("Bearer new")), Err(503));
        assert_eq!(authenticate_with(&late, Some("Bearer root")), Ok("admin".into()));
        assert_eq!(authenticate_with(&late, Some("Basic root")), Err(401), "no token at all");
        assert_eq!(authenticate_with(&late, None), Err(401));
        assert_eq!(
            authenticate_with(&late.with_freshness_check(|| true), Some("Bearer new")),
            Err(401)
        );
    }
}

#[test]
fn off_loopback_and_with_users_every_request_needs_a_token() {
    for (tokens_needed, loopback) in [(true, true), (true, false), (false, false)] {
        let (_keep, directory) = directory(users(tokens_needed), loopback);
        assert_eq!(authenticate_with(&directory, None), Err(401));
        assert_eq!(authenticate_with(&directory, Some("bearer root")), Ok("admin".into()));
    }
    let (_keep, needed) = directory(users(true), true);
    assert_eq!(authenticate_with(&needed, Some("Bearer a")), Ok("alice".into()));
    assert_eq!(authenticate_with(&needed, Some("Bearer old")), Err(401), "it has expired");
    let (_keep, unfounded) = directory(UserTable::default(), false);
    assert_eq!(authenticate_with(&unfounded, None), Err(401), "also before anybody is known");
}

#[test]
fn a_web_page_is_not_the_admin() {
    let (_keep, open) = directory(users(false), true);
    let mut headers = HeaderMap::new();
    headers.insert(ORIGIN, HeaderValue::from_static("https://example.org"));
    assert_eq!(open.authenticate(&headers).unwrap_err().status(), 401);
    headers.insert(AUTHORIZATION, HeaderValue::from_static("Bearer root"));
    assert!(open.authenticate(&headers).is_ok());
}

#[test]
fn only_the_own_page_at_a_loopback_address_needs_no_token() {
    let (_keep, open) = directory(users(false), true);
    let (_keep, closed) = directory(users(true), true);
    for (origin, host, admitted) in [
        ("http://127.0.0.1:7001", "127.0.0.1:7001", true),
        ("http://localhost:7001", "localhost:7001", true),
        ("https://[::1]:7001", "[::1]:7001", true),
        ("http://localhost:8080", "localhost:7001", false),
        ("http://example.org:7001", "example.org:7001", false),
        ("null", "localhost:7001", false),
    ] {
        let mut headers = HeaderMap::new();
        headers.insert(ORIGIN, HeaderValue::from_static(origin));
        headers.insert(HOST, HeaderValue::from_static(host));
        assert_eq!(open.authenticate(&headers).is_ok(), admitted, "{origin}");
        assert!(closed.authenticate(&headers).is_err(), "{origin}");
    }
}

#[test]
fn open_mode_needs_a_loopback_host_or_a_listed_one() {
    let (_keep, open) = directory(users(false), true);
    let open = open.with_allowed_hosts(vec!["Faasm.test".to_owned()]);
    let with_hosts = |hosts: &[&'static str]| -> HeaderMap {
        hosts.iter().map(|host| (HOST, HeaderValue::from_static(host))).collect()
    };
    for host in [
        "localhost",
        "LOCALHOST.:7001",
        "127.0.0.1:7001",
        "127.8.9.10",
        "[::1]:7001",
        "[::ffff:127.0.0.1]",
        "faasm.test:8080",
    ] {
        assert!(open.authenticate(&with_hosts(&[host])).is_ok(), "{host}");
    }
    let rejected: [&[&str]; 10] = [
        &[],
        &[""],
        &["other.example"],
        &["localhost.other.example"],
        &["127.0.0.1.other.example:7001"],
        &["other.example@localhost"],
        &["localhost@other.example"],
        &["sub.faasm.test"],
        &["192.0.2.1"],
        &["localhost", "other.example"],
    ];
    for hosts in rejected {
        let mut headers = with_hosts(hosts);
        assert_eq!(open.authenticate(&headers).unwrap_err().status(), 401, "{hosts:?}");
        headers.insert(AUTHORIZATION, HeaderValue::from_static("Bearer root"));
        assert!(open.authenticate(&headers).is_ok(), "a token works under any name: {hosts:?}");
    }
}

#[test]
fn two_authorization_headers_are_rejected() {
    let (_keep, directory) = directory(users(true), true);
    let mut headers = HeaderMap::new();
    for token in ["Bearer a", "Bearer root"] {
        headers.append(AUTHORIZATION, HeaderValue::from_static(token));
    }
    assert_eq!(directory.authenticate(&headers).unwrap_err().status(), 401);
}

#[test]
fn a_401_names_the_authentication_scheme() {
    let response = unauthorized("the request has no token").into_response();
    assert_eq!(response.status(), 401);
    assert_eq!(response.headers()["www-authenticate"], "Bearer realm=\"faasm\"");
}

fn caller(directory: &UserDirectory, token: &str) -> RequestPrincipal {
    let mut headers = HeaderMap::new();
    let value = HeaderValue::from_str(&format!("Bearer {token}")).unwrap();
    headers.insert(AUTHORIZATION, value);
    directory.authenticate(&headers).unwrap()
}

#[tokio::test]
async fn whoever_loses_its_token_its_name_or_its_role_is_revoked_and_nobody_else() {
    let changes = [
        UserCommand::RemoveToken { name: "alice".into(), token: TokenHash::of("a").short_id() },
        UserCommand::RemoveToken { name: "alice".into(), token: String::new() },
        UserCommand::Remove { name: "alice".into() },
    ];
    for change in changes {
        let (sender, directory) = directory(users(true), true);
        let (alice, root) = (caller(&directory, "a"), caller(&directory, "root"));
        let mut still = users(true);
        put(&mut still, "bob", UserRole::User);
        sender.send_replace(Arc::new(still.clone()));
        let early =
            tokio::time::timeout(Duration::from_millis(1), directory.wait_for_revocation(&alice))
                .await;
        assert!(early.is_err(), "another user does not matter");
        still.apply(change);
        sender.send_replace(Arc::new(still));
        directory.wait_for_revocation(&alice).await;
        let admin =
            tokio::time::timeout(Duration::from_millis(1), directory.wait_for_revocation(&root))
                .await;
        assert!(admin.is_err());
    }
}

#[tokio::test]
async fn token_expiry_aborts_a_waiting_request() {
    let mut users = users(true);
    add_token(&mut users, "alice", "soon", now_ms() + 50);
    let (_keep, directory) = directory(users, true);
    let alice = caller(&directory, "soon");
    directory.wait_for_revocation(&alice).await;
    assert!(authenticate_with(&directory, Some("Bearer soon")).is_err());
}

#[test]
fn a_user_reaches_what_is_its_own_and_an_admin_all() {
    let (_keep, directory) = directory(users(true), true);
    let (alice, root) = (caller(&directory, "a"), caller(&directory, "root"));
    let name = |name: &str| Name::new(name).unwrap();
    assert!(alice.authorize(&name("alice")).is_ok() && root.authorize(&name("alice")).is_ok());
    let (bob, nobody) = (alice.authorize(&name("bob")), alice.authorize(&name("nobody")));
    assert_eq!(bob, nobody);
    assert_eq!(bob.unwrap_err().status(), 403);
    assert_eq!((alice.user_filter().map(Name::as_str), root.user_filter()), (Some("alice"), None));
}
