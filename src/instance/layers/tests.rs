//! Tests of layer archives and of the cache.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use faasm_tar::{self as tar, TarError, TarKind, TarMember};
use faasm_types::id::BlobHash;
use faasm_wire::function::{FunctionSettings, StoredBlob, StoredLayer};
use futures_util::future::{BoxFuture, join_all};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::{InvalidLayer, LayerCache, LayerNodeKind, LayerTree};
use crate::ModuleSource;

/// Builds an archive. A member is `DIRECTORY/`, `LINK -> TARGET`, `HARD_LINK => FILE`, or the path
/// of a file that contains its own path.
pub fn archive(members: &[&str]) -> Bytes {
    let mut bytes = Vec::new();
    for text in members {
        let (path, kind) = match (text.split_once(" -> "), text.split_once(" => ")) {
            (Some((path, target)), _) => (path, TarKind::Link(target.into())),
            (_, Some((path, target))) => (path, TarKind::HardLink(target.into())),
            _ if text.ends_with('/') => (*text, TarKind::Directory),
            _ => (*text, TarKind::File),
        };
        let content = if kind == TarKind::File { path } else { "" };
        let size = content.len() as u64;
        let member = TarMember { path: path.into(), kind, mode: 0o600, size, modified: 0 };
        bytes.extend(member.pax_header());
        bytes.extend(content.bytes().chain(std::iter::repeat_n(0, tar::padding(size))));
    }
    bytes.extend(tar::END);
    bytes.into()
}

#[test]
fn directories_are_implied_and_sorted_and_contents_are_not_copied() {
    let bytes = archive(&["./", "b/z", "./b/a", "b/", "a => b/z"]);
    let tree = LayerTree::parse(bytes.clone()).unwrap();
    let directory = tree.child(LayerTree::ROOT, "b").unwrap();
    let paths: Vec<_> = tree.node(directory).children().iter().map(|it| tree.path(*it)).collect();
    assert_eq!(paths, ["/b/a", "/b/z"]);
    let link = tree.node(tree.child(LayerTree::ROOT, "a").unwrap());
    assert_eq!((tree.path(link.inode).as_str(), tree.node(link.inode).links), ("/b/z", 2));
    let LayerNodeKind::File(content) = &link.kind else { panic!("expected a file") };
    assert!(content == "b/z" && bytes.as_ptr_range().contains(&content.as_ptr()));
}

#[test]
fn an_invalid_member_is_reported_by_name() {
    let deep = "d/".repeat(65);
    for (members, words) in [
        (&["../a"][..], r#""../a" contains `..`"#),
        (&["a", "./a"], "appears twice"),
        (&["a/", "a"], "appears twice"),
        (&["a -> /etc", "a/b"], r#""a/b" uses a file as a directory"#),
        (&["a => b", "b"], "no earlier file"),
        (&["d/", "a => d"], "no earlier file"),
        (&["."], "has no name"),
        (&[deep.as_str()], "nested too deeply"),
    ] {
        let error = LayerTree::parse(archive(members)).unwrap_err().to_string();
        assert!(error.contains(words), "{members:?}: {error}");
    }
}

#[test]
fn a_truncated_archive_is_rejected_and_a_damaged_one_never_panics() {
    let long = "x".repeat(200);
    let bytes = archive(&["d/", "d/f", "l -> d/f", "h => d/f", &long]);
    for len in (0..bytes.len() - tar::END.len()).step_by(61) {
        let error = LayerTree::parse(bytes.slice(..len)).unwrap_err();
        let is_expected =
            matches!(error, InvalidLayer::Archive(TarError::Truncated | TarError::MissingEnd));
        assert!(is_expected, "{len} bytes: {error}");
    }
    let mut rng = StdRng::seed_from_u64(1);
    for _ in 0..1_000 {
        let mut damaged = bytes.to_vec();
        damaged[rng.random_range(0..bytes.len())] = rng.random();
        drop(LayerTree::parse(damaged.into()));
    }
}

/// Counts downloads, and fails the first.
#[derive(Default)]
struct FlakySource(AtomicUsize);

impl ModuleSource for FlakySource {
    fn fetch_blob(&self, _: BlobHash) -> BoxFuture<'static, std::io::Result<Bytes>> {
        let is_first = self.0.fetch_add(1, Ordering::Relaxed) == 0;
        Box::pin(async move {
            if is_first { Err(std::io::Error::other("unreachable")) } else { Ok(archive(&[])) }
        })
    }

    fn recorded_artifact(&self, _: &BlobHash, _: u64) -> Option<BlobHash> {
        None
    }

    fn record_artifact(self: Arc<Self>, _: BlobHash, _: u64, _: Bytes) {}
}

#[test]
fn a_layer_is_loaded_once_while_it_is_cached_or_in_use() {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let source = Arc::new(FlakySource::default());
    // The cache has capacity only for the most recent layer.
    let cache = LayerCache::new(source.clone(), 0, runtime.handle().clone());
    let [first, second] = [1, 2].map(|byte| {
        let archive = StoredBlob { hash: BlobHash([byte; 32]), size: 0 };
        let layers = vec![StoredLayer { name: "app".into(), archive }];
        FunctionSettings { layers, ..Default::default() }
    });
    let downloads = || source.0.load(Ordering::Relaxed);
    runtime.block_on(async {
        let error = cache.load(&first).await.err().unwrap();
        assert_eq!(error.to_string(), "failed to load the layer app: unreachable");
        let in_use = join_all([cache.load(&first), cache.load(&first)]).await;
        assert_eq!(downloads(), 2, "concurrent loads should share a download");
        cache.load(&second).await.unwrap();
        cache.load(&first).await.unwrap();
        assert_eq!(downloads(), 3, "an evicted layer that is in use should be shared");
        drop(in_use);
        cache.load(&first).await.unwrap();
        assert_eq!(downloads(), 4, "an evicted layer should be freed");
    });
}
