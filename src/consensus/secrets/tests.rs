use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use faasm_cipher::{CipherKey, KeyId};
use faasm_types::id::Name;
use faasm_wire::consensus::secrets::{InvalidSecret, MAX_SECRET_BYTES, check_value};
use faasm_wire::function::FunctionSettings;

use super::keyring::Keyring;
use super::table::{MAX_SECRETS_PER_USER, SecretTable, StoredSecret};
use super::{SecretError, settings};
use crate::machine::StateMachine;

fn keyring_with_key() -> (tempfile::TempDir, Keyring, CipherKey) {
    let (dir, keyring, key) =
        (tempfile::tempdir().unwrap(), Keyring::default(), CipherKey::generate());
    keyring.open(&dir.path().join("keys")).unwrap();
    keyring.store(key).unwrap();
    (dir, keyring, key)
}

fn plain(json: &str) -> FunctionSettings {
    FunctionSettings::from_request(json).unwrap()
}

fn secret(ciphertext: &str) -> StoredSecret {
    StoredSecret { ciphertext: ciphertext.to_owned(), updated_ms: 1 }
}

#[test]
fn a_key_file_is_private_and_is_skipped_if_damaged() {
    let (dir, _, key) = keyring_with_key();
    let file = dir.path().join(format!("keys/{}.key", key.id()));
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let reopen = || {
        let keyring = Keyring::default();
        keyring.open(&dir.path().join("keys")).unwrap();
        keyring
    };
    assert_eq!(reopen().get(key.id()), Some(key));
    std::fs::write(&file, CipherKey::generate().expose()).unwrap();
    assert_eq!(reopen().unregistered(&[]), None);
    reopen().store(key).unwrap();
    assert_eq!(reopen().get(key.id()), Some(key));
}

#[test]
fn stored_settings_hide_the_values_and_decrypt_only_for_their_user() {
    let (_dir, keyring, key) = keyring_with_key();
    let mut original = plain(r#"{"secrets":{"A":"hunter2","B":"","C":"two\nlines"}}"#);
    original.image_key = CipherKey::generate().expose();
    let mut stored = original.clone();
    settings::encrypt(&key, "alice", &mut stored).unwrap();
    let json = stored.to_json();
    assert!(!json.contains("hunter2") && !json.contains(&original.image_key), "{json}");
    assert!(!settings::has_plaintext(&stored));
    assert!(FunctionSettings::from_request(&json).is_err(), "only the server sets ciphertexts");
    assert_eq!(settings::decrypt(&keyring, "alice", &stored), Ok(original.clone()));
    assert_eq!(settings::decrypt(&keyring, "alice", &original), Ok(original));
    assert!(settings::decrypt(&keyring, "bob", &stored).is_err());
    let lacking = settings::decrypt(&Keyring::default(), "alice", &stored);
    assert_eq!(lacking, Err(SecretError::KeyUnavailable(key.id())));
}

#[test]
fn the_largest_valid_settings_remain_valid_when_encrypted() {
    let value = "x".repeat(FunctionSettings::MAX_JSON_BYTES - r#"{"secrets":{"A":""}}"#.len());
    let mut stored = plain(&format!(r#"{{"secrets":{{"A":"{value}"}}}}"#));
    stored.image_key = CipherKey::generate().expose();
    settings::encrypt(&CipherKey::generate(), "alice", &mut stored).unwrap();
    // Layers take up to 2 KiB more.
    stored.directory = "d".repeat(2 << 10);
    assert_eq!(FunctionSettings::from_json(&stored.to_json()), Ok(stored));
}

#[test]
fn references_resolve_to_the_secrets_of_the_same_user() {
    let (_dir, keyring, key) = keyring_with_key();
    let mut table = SecretTable::default();
    let ciphertext = key.encrypt_text(&settings::secret_context("alice", "db"), "hunter2");
    table.put("alice", "db", secret(&ciphertext)).unwrap();
    let function = plain(r#"{"secret_refs":{"PASSWORD":"db"}}"#);
    let resolved = settings::resolve(&keyring, &table, "alice", &function).unwrap();
    assert_eq!(resolved.secrets["PASSWORD"], "hunter2");
    let missing = SecretError::Missing { user: "bob".into(), name: "db".into() };
    assert_eq!(settings::resolve(&keyring, &table, "bob", &function), Err(missing.clone()));
    assert_eq!(table.check_references(&Name::new("bob").unwrap(), &function), Err(missing));
}

#[test]
fn a_user_has_a_bounded_number_and_size_of_secrets() {
    let mut table = SecretTable::default();
    for n in 0..MAX_SECRETS_PER_USER {
        table.put("alice", &n.to_string(), secret("x")).unwrap();
    }
    assert!(table.put("alice", "more", secret("x")).is_err());
    let large = "x".repeat(600 << 10);
    table.put("alice", "0", secret(&large)).unwrap();
    table.put("alice", "0", secret(&large)).expect("a replaced value should not count");
    assert!(table.put("alice", "1", secret(&large)).is_err());
    table.remove("alice", "0");
    table.put("alice", "1", secret(&large)).unwrap();
    table.put("bob", "1", secret(&large)).unwrap();
}

#[test]
fn the_first_key_wins_and_the_table_survives_a_snapshot() {
    let mut machine = StateMachine::default();
    let table = Arc::make_mut(&mut machine.secrets);
    assert!(table.add_key(None, KeyId(u64::MAX)));
    assert!(!table.add_key(None, KeyId(2)));
    assert_eq!(table.current_key(), Some(KeyId(u64::MAX)));
    table.put("alice", "db", secret("x")).unwrap();
    assert_eq!(StateMachine::restore(&machine.snapshot()).unwrap(), machine);
}

#[test]
fn a_value_must_fit_an_environment_variable() {
    assert_eq!(check_value("pä ss\n".as_bytes()), Ok("pä ss\n"));
    assert_eq!(check_value(&[b'x'; MAX_SECRET_BYTES + 1]), Err(InvalidSecret::TooLarge));
    for bad in [&b""[..], b"a\0b", b"\xff"] {
        assert!(check_value(bad).is_err(), "{bad:?}");
    }
}
