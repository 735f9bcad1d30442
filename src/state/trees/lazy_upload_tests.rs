//! Tests of lazy upload, in which a job's files are uploaded when a rank reads them.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use faasm_files::log::ContentCache;
use faasm_files::{FileError, JobDirectory, JobInput, TreeMount};
use faasm_types::id::{BlobHash, Name};
use faasm_util::budget::ByteBudget;
use faasm_wire::jobs::bundle::{self, LazyBundleFile};
use faasm_wire::jobs::lazy_upload::LazyPartId;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use crate::fake::{MemoryPrimary, tree_log};

/// An in-memory content cache.
#[derive(Default)]
struct MemoryContents(Mutex<HashMap<String, Bytes>>);

impl ContentCache for MemoryContents {
    fn insert(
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
        max: u64,
    ) -> BoxFuture<'a, Result<Bytes, FileError>> {
        let found = self.0.lock().get(name).cloned().ok_or(FileError::NotFound);
        let (from, max) = (off as usize, max as usize);
        let cut = move |all: Bytes| all.slice(from.min(all.len())..(from + max).min(all.len()));
        Box::pin(async move { found.map(cut) })
    }
}

/// Creates a job with these lazily uploaded files.
async fn job(cache: &Arc<MemoryContents>, files: &[(&str, u64)]) -> JobDirectory {
    let log = tree_log(MemoryPrimary::new(), &Name::new("u").unwrap(), 2);
    let mount = TreeMount::with_content_cache(
        log,
        Some(cache.clone()),
        ByteBudget::new(256 << 20),
        &tokio::runtime::Handle::current(),
    );
    let late = |(path, size): &(&str, u64)| LazyBundleFile {
        path: (*path).to_owned(),
        size: *size,
        mode: 0o644,
    };
    let mut late: Vec<LazyBundleFile> = files.iter().map(late).collect();
    late.push(bundle::packing_marker());
    let mut input = bundle::MAGIC.to_vec();
    bundle::append(&mut input, bundle::LAZY_FILES, &bundle::encode_lazy_files(&late));
    bundle::finish(&mut input);
    JobInput::parse(&input.into()).unwrap().populate(mount).await.unwrap()
}

/// Reads a file, and calls `send` for each part that is requested in the meantime.
async fn read(
    directory: &JobDirectory,
    name: &str,
    mut send: impl AsyncFnMut(&TreeMount, LazyPartId),
) -> Vec<u8> {
    let mount = &directory.mount;
    let copy = mount
        .open_file(mount.with_tree(|tree| tree.child(directory.working_dir, name)).unwrap())
        .unwrap();
    let mut bytes = vec![0; copy.len() as usize];
    let sends = async {
        loop {
            for part in mount.requested_parts().await.unwrap() {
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
async fn later_jobs_reuse_cached_content_until_it_expires() {
    let (cache, large) = (Arc::new(MemoryContents::default()), vec![7; 100_000]);
    let hash = BlobHash::of(&large);
    let files = [("long", large.len() as u64)];
    let first = job(&cache, &files).await;
    let sent = read(&first, "long", async |mount, part| {
        assert_eq!(mount.link_cached_part(part, hash).await, Ok(false));
        mount.store_part(part, large.clone().into(), true).await.unwrap();
    });
    assert!(sent.await == large);
    let second = job(&cache, &files).await;
    let found = read(&second, "long", async |mount, part| {
        assert_eq!(mount.link_cached_part(part, hash).await, Ok(true));
    });
    assert!(found.await == large);
    // The entry expires between the offer and the read.
    let third = job(&cache, &files).await;
    let part = LazyPartId { file: 0, part: 0 };
    assert_eq!(third.mount.link_cached_part(part, hash).await, Ok(true));
    cache.0.lock().clear();
    let again = read(&third, "long", async |mount, part| {
        assert_eq!(mount.link_cached_part(part, hash).await, Ok(false));
        mount.store_part(part, large.clone().into(), true).await.unwrap();
    });
    assert!(again.await == large);
}

#[tokio::test]
async fn small_files_are_uploaded_together() {
    let cache = Arc::new(MemoryContents::default());
    let job = job(&cache, &[("a", 3), ("empty", 0), ("b", 4)]).await;
    let mut parts = 0;
    for (name, expected) in [("b", &b"bbbb"[..]), ("a", b"aaa"), ("empty", b"")] {
        let found = read(&job, name, async |mount, part| {
            parts += 1;
            mount.store_part(part, Bytes::from_static(b"aaabbbb"), false).await.unwrap();
        });
        assert_eq!(found.await, expected);
    }
    assert_eq!(parts, 1);
}
