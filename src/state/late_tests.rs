//! Tests of lazy upload, in which a job's files are uploaded when a rank reads them.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use crate::budget::ByteBudget;
use crate::files::log::GivenContents;
use crate::files::{FileError, JobFolder, JobInput, TreeMount};
use crate::id::{BlobHash, Name};
use crate::state::fake::{MemoryOwner, tree_log};
use crate::wire::bundle::{self, LateFile};
use crate::wire::late::LatePart;

/// An in-memory content cache.
#[derive(Default)]
struct MemoryContents(Mutex<HashMap<String, Bytes>>);

impl GivenContents for MemoryContents {
    fn keep(
        &self,
        hash: BlobHash,
        bytes: Bytes,
    ) -> BoxFuture<'_, Result<Option<String>, FileError>> {
        self.0.lock().insert(hash.to_string(), bytes);
        Box::pin(async move { Ok(Some(hash.to_string())) })
    }

    fn find(&self, hash: BlobHash) -> BoxFuture<'_, Result<Option<String>, FileError>> {
        let found = self.0.lock().contains_key(&hash.to_string());
        Box::pin(async move { Ok(found.then(|| hash.to_string())) })
    }

    fn read<'a>(
        &'a self,
        name: &'a str,
        off: u64,
        most: u64,
    ) -> BoxFuture<'a, Result<Bytes, FileError>> {
        let found = self.0.lock().get(name).cloned().ok_or(FileError::Missing);
        let (from, most) = (off as usize, most as usize);
        let cut = move |all: Bytes| all.slice(from.min(all.len())..(from + most).min(all.len()));
        Box::pin(async move { found.map(cut) })
    }
}

/// Creates a job with these lazily uploaded files.
async fn job(given: &Arc<MemoryContents>, files: &[(&str, u64)]) -> JobFolder {
    let log = tree_log(MemoryOwner::new(), &Name::new("u").unwrap(), 2);
    let mount = TreeMount::of_job(
        log,
        Some(given.clone()),
        ByteBudget::new(256 << 20),
        &tokio::runtime::Handle::current(),
    );
    let late = |(path, size): &(&str, u64)| LateFile {
        path: (*path).to_owned(),
        size: *size,
        mode: 0o644,
    };
    let mut late: Vec<LateFile> = files.iter().map(late).collect();
    late.push(bundle::together());
    let mut input = bundle::MAGIC.to_vec();
    bundle::append(&mut input, bundle::LATE, &bundle::late(&late));
    bundle::finish(&mut input);
    JobInput::of(&input.into()).unwrap().put(mount).await.unwrap()
}

/// Reads a file, and calls `send` for each part that is requested in the meantime.
async fn read(
    folder: &JobFolder,
    name: &str,
    mut send: impl AsyncFnMut(&TreeMount, LatePart),
) -> Vec<u8> {
    let mount = &folder.mount;
    let copy = mount.file(mount.look(|tree| tree.child(folder.folder, name)).unwrap()).unwrap();
    let mut bytes = vec![0; copy.len() as usize];
    let sends = async {
        loop {
            for part in mount.wanted().await.unwrap() {
                send(mount, part).await;
            }
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        () = sends => {}
        count = mount.read_file(&copy, 0, &mut bytes) => assert_eq!(count, Ok(copy.len() as usize)),
    }
    bytes
}

#[tokio::test]
async fn what_a_job_had_is_there_for_the_next_until_it_is_gone() {
    let (given, long) = (Arc::new(MemoryContents::default()), vec![7; 100_000]);
    let hash = BlobHash::of(&long);
    let files = [("long", long.len() as u64)];
    let first = job(&given, &files).await;
    let sent = read(&first, "long", async |mount, part| {
        assert_eq!(mount.had(part, hash).await, Ok(false));
        mount.came(part, long.clone().into(), true).await.unwrap();
    });
    assert!(sent.await == long);
    let second = job(&given, &files).await;
    let found = read(&second, "long", async |mount, part| {
        assert_eq!(mount.had(part, hash).await, Ok(true));
    });
    assert!(found.await == long);
    // The entry expires between the offer and the read.
    let third = job(&given, &files).await;
    let part = LatePart { file: 0, part: 0 };
    assert_eq!(third.mount.had(part, hash).await, Ok(true));
    given.0.lock().clear();
    let again = read(&third, "long", async |mount, part| {
        assert_eq!(mount.had(part, hash).await, Ok(false));
        mount.came(part, long.clone().into(), true).await.unwrap();
    });
    assert!(again.await == long);
}

#[tokio::test]
async fn short_files_come_together() {
    let given = Arc::new(MemoryContents::default());
    let job = job(&given, &[("a", 3), ("empty", 0), ("b", 4)]).await;
    let mut parts = 0;
    for (name, due) in [("b", &b"bbbb"[..]), ("a", b"aaa"), ("empty", b"")] {
        let found = read(&job, name, async |mount, part| {
            parts += 1;
            mount.came(part, Bytes::from_static(b"aaabbbb"), false).await.unwrap();
        });
        assert_eq!(found.await, due);
    }
    assert_eq!(parts, 1);
}
