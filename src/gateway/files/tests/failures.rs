//! Requests during which storage fails, files change or the client leaves, and the memory that they hold.

use std::io::Write;
use std::process::{Command, Stdio};

use faasm_state::global::StateError;
use faasm_tar::{END, TarKind, TarMember, padding};

use super::*;

/// A fixture whose directory `d` has this many files of this size.
async fn with_files(count: usize, size: usize) -> FilesFixture {
    let (files, mut archive) = (FilesFixture::new(), Vec::new());
    for number in 0..count {
        let (path, kind) = (format!("f{number:05}"), TarKind::File);
        archive.extend(
            TarMember { path, kind, mode: 0o644, size: size as u64, modified: 0 }.pax_header(),
        );
        archive.extend(vec![number as u8; size]);
        archive.extend(vec![0; padding(size as u64)]);
    }
    archive.extend(END);
    assert_eq!(files.request_with("PUT alice/d?unpack&parents", &[], archive).await.status, 200);
    files
}

fn tar_accepts(archive: &[u8]) -> bool {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(archive).unwrap();
    let mut tar = Command::new("tar");
    tar.arg("-xOf").arg(file.path()).stdout(Stdio::null()).stderr(Stdio::null());
    tar.status().unwrap().success()
}

#[tokio::test]
async fn an_archive_that_breaks_off_fails_in_http_and_in_tar() {
    for (count, size) in [(60, 100 << 10), (2, 6 << 20)] {
        let files = with_files(count, size).await;
        let mut body = files.send("GET alice/d?pack", &[], "").await.into_body();
        files.owner.fail_with(Some(StateError::Unavailable("down".into())));
        let mut received = Vec::new();
        while let Ok(frame) = body.frame().await.expect("the body should end with an error") {
            received.extend(frame.into_data().unwrap());
        }
        assert!(!tar_accepts(&received), "files of {size} bytes");
    }
}

#[tokio::test]
async fn a_change_that_fails_before_it_begins_says_that_it_was_not_applied() {
    let files = FilesFixture::new();
    files.owner.fail_with(Some(StateError::Unavailable("down".into())));
    for line in ["PUT alice/new", "DELETE alice/d/f00000", "POST alice/d?rename=e"] {
        let response = files.request_with(line, &[], "").await;
        let error = response.json::<faasm_api::calls::ErrorBody>().error;
        assert_eq!((response.status, error.applied), (503, Some(false)), "{line}");
    }
}

#[tokio::test]
async fn a_download_is_one_version_although_the_file_is_overwritten_in_place() {
    let files = with_files(1, 6 << 20).await;
    let body = files.send("GET alice/d/f00000", &[], "").await.into_body();
    let number = resolve_entry(&files.mount, "/d/f00000", false).unwrap().metadata.inode;
    let write =
        faasm_files::change::TreeChange::Write { file: number, off: 5 << 20, len: 3, piece: None };
    files.mount.commit_changes(vec![write], vec!["new".into()], None).await.unwrap();
    assert!(body.collect().await.unwrap().to_bytes() == vec![0; 6 << 20]);
}

#[tokio::test]
async fn downloads_and_copies_do_not_fill_the_cache_of_files() {
    let files = with_files(2, 3 << 20).await;
    for line in ["GET alice/d/f00000", "GET alice/d?pack", "POST alice/d?copy=e"] {
        assert_eq!(files.status(line, "").await, 200);
        assert_eq!(files.mount.budget().used(), 0, "{line}");
    }
}

#[tokio::test]
async fn the_last_piece_counts_to_the_budget_until_the_client_has_it() {
    let files = with_files(1, 1 << 20).await;
    let free = files.budget.available();
    let mut body = files.send("GET alice/d/f00000", &[], "").await.into_body();
    let piece = body.frame().await.unwrap().unwrap();
    drop(body);
    assert_eq!(files.budget.available(), free - (1 << 20));
    drop(piece);
    assert_eq!(files.budget.available(), free);
}

#[tokio::test]
async fn small_files_of_several_packs_keep_their_bytes() {
    let files = with_files(2_001, 3).await;
    for number in [0, 999, 1_000, 1_999, 2_000] {
        let got = files.request(&format!("GET alice/d/f{number:05}"), "").await;
        assert_eq!(got.body, vec![number as u8; 3]);
    }
}

#[tokio::test]
async fn a_copy_that_has_begun_to_appear_completes_although_its_client_disconnects() {
    let files = with_files(2_001, 3).await;
    let has_entry = async |path: &str| {
        while resolve_entry(&files.mount, path, false).is_err() {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        biased;
        () = has_entry("/e") => {}
        _ = files.status("POST alice/d?copy=e", "") => panic!("the copy should take several records"),
    }
    let completed =
        tokio::time::timeout(std::time::Duration::from_secs(60), has_entry("/e/f02000"));
    completed.await.expect("the last file should appear");
}
