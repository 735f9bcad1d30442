//! Backups and restores that meet damage and interruptions, and the released format.

use std::path::{Path, PathBuf};

use faasm::api::backup::KEY_HEADER;
use faasm::backup::format::BackupDecoder;
use faasm::backup::format::record::{BackupRecord, BackupSection};
use faasm_testkit::processes::Processes;
use faasm_testkit::users::User;

use super::{MIB, fails, json, must, text};
use crate::blobs::Server;

/// The token of carol in `format-1.backup`.
const CAROL: &str = "faasm_1e02e0e507a618155a38619ca8df545e9e9eb13062bc48d4ac8f4dafe794d904";
/// A call that is delayed until December 2027, and whose record is then kept for ten years.
const DELAYED: &str = "74d6062bf2d4b801c41d5b7b6a62db66";

fn released(extension: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/format-1").with_extension(extension)
}

/// What a client has sent of a restore when it fails just before the end of the data section.
fn interrupted_request(backup: &[u8]) -> Vec<u8> {
    let (mut decoder, mut ends) =
        (BackupDecoder::new(BackupSection::BACKUP_ORDER, None), Vec::new());
    decoder.push(backup);
    while let Some(entry) = decoder.next_entry().unwrap() {
        if matches!(entry.record, BackupRecord::Header(_) | BackupRecord::SectionEnd) {
            ends.push(decoder.offset() as usize);
        }
    }
    let [header, calls, users, functions, data] = ends[..] else { panic!("{ends:?}") };
    [&backup[..header], &backup[calls..users], &backup[functions..data - 1]].concat()
}

fn assert_released_contents(cluster: &Processes) {
    let carol = User { cluster, name: "carol".into(), token: CAROL.into() };
    for (line, expected) in [
        ("GET /v1/state/carol/greeting", &b"hello"[..]),
        ("GET /v1/state/carol/queue", b"onetwo"),
        ("GET /v1/files/carol/data/link", b"a note"),
        ("GET /v1/files/carol/twin", b"a note"),
    ] {
        assert_eq!(must(&carol, line, b""), expected, "{line}");
    }
    assert_eq!(
        json(&carol, "GET /v1/files/carol/data/note?info")["modified"],
        "2020-01-02T03:04:05.000000000Z"
    );
    for line in ["GET /v1/state/carol/sparse", "GET /v1/files/carol/sparse"] {
        assert_eq!(
            carol.request_with(1, line, b"", &[("range", "bytes=1073741823-")]).body,
            b"\0end"
        );
    }
    assert_eq!(json(&carol, "GET /v1/schedules")["schedules"][0]["schedule"], "carol/yearly");
    assert_eq!(json(&carol, &format!("GET /v1/calls/{DELAYED}"))["function"], "carol/plain");
}

#[test]
fn format_1_is_restored_after_rejected_and_interrupted_attempts() {
    let (cluster, dir) = (Processes::up(1), tempfile::tempdir().unwrap());
    let (file, key, other) = (released("backup"), released("key"), dir.path().join("other"));
    let bytes = std::fs::read(&file).unwrap();
    let mut flipped = bytes.clone();
    flipped[bytes.len() - 100] ^= 1;
    for (damaged, reason) in [(&bytes[..bytes.len() - 1], "truncated"), (&flipped[..], "damaged")] {
        std::fs::write(&other, damaged).unwrap();
        let error = fails(&cluster, &["restore", text(&other), "--key-file", text(&key)], 125);
        assert!(error.contains(reason), "{error}");
    }
    std::fs::write(&other, format!("faasm-backup-key-{:064}", 0)).unwrap();
    let error = fails(&cluster, &["restore", text(&file), "--key-file", text(&other)], 125);
    assert!(error.contains("--without-secrets"), "{error}");
    assert!(json(&cluster.admin(), "GET /v1/restore")["content"].is_null());

    let key_text = std::fs::read_to_string(&key).unwrap();
    let (request, header) = (interrupted_request(&bytes), [(KEY_HEADER, key_text.trim())]);
    assert_eq!(cluster.admin().request_with(1, "PUT /v1/restore", &request, &header).status, 400);
    assert_eq!(json(&cluster.admin(), "GET /v1/schedules")["schedules"], serde_json::json!([]));
    // A backup of the half-restored cluster fails, and leaves the file that it would replace.
    let error = fails(&cluster, &["backup", text(&other), "--key-file", text(&key)], 122);
    assert!(
        error.contains("has not completed") && other.metadata().unwrap().len() == 81,
        "{error}"
    );

    let printed = cluster.run_ok(&["restore", text(&file), "--key-file", text(&key)]);
    assert!(printed.starts_with("Completed the interrupted restore"), "{printed}");
    assert_released_contents(&cluster);
    let environment = cluster.run_ok(&["invoke", "carol/env"]);
    assert!(environment.contains("KEY=opensesame") && environment.contains("NAMED=swordfish"));
}

#[test]
fn a_backup_without_its_secrets_goes_through_a_pipe_and_a_bucket() {
    let Some(server) = Server::start() else { return };
    server.make_bucket("backups");
    let dir = tempfile::tempdir().unwrap();
    let environment = vec![
        ("AWS_ACCESS_KEY_ID", "id".into()),
        ("AWS_SECRET_ACCESS_KEY", "secret".into()),
        ("AWS_ENDPOINT_URL_S3", server.endpoint.clone().into()),
        ("XDG_CONFIG_HOME", dir.path().to_owned()),
    ];
    let old = Processes::with_environment(1, "", environment.clone());
    let stdin = std::fs::File::open(released("backup")).unwrap();
    let output = old.command(&["restore", "-", "--without-secrets"]).stdin(stdin).output().unwrap();
    let warnings = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && warnings.contains("carol/named was not restored"),
        "{warnings}"
    );
    // More than one part of an upload.
    let large = super::pattern(9 * MIB);
    must(&old.admin(), "PUT /v1/files/carol/large", &large);
    fails(&old, &["backup", "s3://missing/key"], 125);
    old.run_ok(&["backup", "s3://backups/nightly/1"]);
    drop(old);

    let new = Processes::with_environment(1, "", environment);
    new.run_ok(&["restore", "s3://backups/nightly/1"]);
    assert_released_contents(&new);
    assert!(new.faasm(&["files", "cat", "carol/large"]).stdout == large);
}
