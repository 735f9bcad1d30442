//! Tests of the file namespace, over in-memory trees.

use std::sync::Arc;

use bytes::Bytes;
use faasm_files::FileError;
use faasm_files::change::{NewEntry, ROOT};
use faasm_types::id::Name;
use faasm_util::budget::ByteBudget;
use faasm_wire::function::FunctionSettings;
use faasm_wire::jobs::bundle;
use futures_util::FutureExt;

use super::namespace::OpenFlags;
use super::synthetic::{DeviceFile, SyntheticKind};
use super::{
    FileNamespace, FileSource, InodeRef, OpenedPath, PathMode, PrivateRankFiles, RegularFile,
    ResolvedPath,
};
use crate::layers::LayerSet;

/// Operations on an in-memory tree complete without waiting.
pub(super) fn now<T>(future: impl Future<Output = T>) -> T {
    future.now_or_never().expect("an in-memory operation should not wait")
}

pub(super) fn files(path_mode: PathMode, directory: &str) -> Arc<FileNamespace> {
    let (budget, user) = (ByteBudget::new(1 << 20), Name::new("alice").unwrap());
    let settings = FunctionSettings { directory: directory.to_owned(), ..Default::default() };
    let (settings, layer_cache, layers_only) = (Arc::new(settings), None, None);
    let source =
        FileSource { trees: None, user, settings, layer_cache, layers_only, budget, path_mode };
    now(source.mount()).unwrap()
}

pub(super) fn create(files: &FileNamespace, path: &str, kind: NewEntry) -> Result<(), FileError> {
    now(files.create_new(&files.resolve_nofollow(None, path)?, kind, None))
}

fn open(files: &FileNamespace, path: &str, flags: OpenFlags) -> Result<RegularFile, FileError> {
    match now(files.open(None, path, flags))? {
        OpenedPath::File(file) => Ok(file),
        _ => Err(FileError::IsDirectory),
    }
}

pub(super) fn write(files: &FileNamespace, path: &str, text: &[u8]) -> Result<(), FileError> {
    let flags = OpenFlags { create: true, truncate: true, write: true, ..OpenFlags::default() };
    let file = open(files, path, flags)?;
    now(file.mount.write_file(&file.cached, 0, text))
}

fn read(files: &FileNamespace, path: &str) -> Result<Vec<u8>, FileError> {
    let file = open(files, path, OpenFlags { follow: true, ..OpenFlags::default() })?;
    let mut bytes = vec![0; 100];
    let count = now(file.mount.read_file(&file.cached, 0, &mut bytes))?;
    bytes.truncate(count);
    Ok(bytes)
}

pub(super) fn rename(files: &FileNamespace, from: &str, to: &str) -> Option<Result<(), FileError>> {
    let find = |path| files.resolve_nofollow(None, path).unwrap();
    now(files.rename(&find(from), &find(to)))
}

#[test]
fn synthetic_files_exist_and_user_files_shadow_those_in_etc() {
    let files = files(PathMode::Absolute, "");
    let kind = |path: &str| match files.resolve(None, path, true).and_then(|found| found.existing())
    {
        Ok(InodeRef::Synthetic(entry)) => Ok(Some(entry.kind())),
        there => there.map(|_| None),
    };
    assert_eq!(kind("/dev/null"), Ok(Some(SyntheticKind::Device(DeviceFile::Null))));
    assert_eq!(kind("dev/../proc/self/.."), kind("proc"));
    assert_eq!(kind("dev/.."), Ok(None));
    assert_eq!(
        (kind("dev/null/x"), kind("dev/x")),
        (Err(FileError::NotDirectory), Err(FileError::NotFound))
    );
    create(&files, "null", NewEntry::Link("/dev/null".into())).unwrap();
    assert_eq!(kind("null"), kind("/dev/null"));
    assert_eq!(write(&files, "dev/own", b"x"), Err(FileError::Outside));
    assert!(matches!(kind("etc/hosts"), Ok(Some(SyntheticKind::File(_)))));
    create(&files, "etc", NewEntry::Directory).unwrap();
    write(&files, "etc/hosts", b"own").unwrap();
    assert_eq!(read(&files, "etc/hosts").unwrap(), b"own");
    assert!(matches!(kind("/etc/passwd"), Ok(Some(SyntheticKind::File(_)))));
}

#[test]
fn tmp_is_in_memory_and_cannot_be_renamed_across_trees() {
    let files = files(PathMode::Absolute, "data//run");
    assert_eq!(files.working_directory(), "/data/run");
    write(&files, "tmp/a", b"1").unwrap();
    write(&files, "b", b"2").unwrap();
    assert!(matches!(files.resolve(None, "/tmp/a", true).unwrap().entry, Some(InodeRef::Tmp(_))));
    assert_eq!(files.resolve(None, "tmp/../b", true).unwrap().parent, InodeRef::Tree(ROOT));
    assert_eq!(rename(&files, "tmp/a", "c"), None);
    assert_eq!(rename(&files, "tmp/a", "tmp/c"), Some(Ok(())));
    assert_eq!(
        (read(&files, "tmp/c").unwrap(), read(&files, "tmp/a")),
        (b"1".to_vec(), Err(FileError::NotFound))
    );
    let top = files.resolve_nofollow(None, "tmp").unwrap();
    assert_eq!(now(files.remove(&top, true)), Err(FileError::Denied));
}

#[test]
fn an_unlinked_file_is_freed_when_it_is_closed() {
    let files = files(PathMode::Absolute, "");
    write(&files, "f", &[1; 5_000]).unwrap();
    let file = open(&files, "f", OpenFlags::default()).unwrap();
    let entries = || file.mount.with_tree(|tree| tree.len());
    now(files.remove(&files.resolve_nofollow(None, "f").unwrap(), false)).unwrap();
    write(&files, "other", b"").unwrap();
    assert_eq!((files.metadata(file.inode).unwrap().size, entries()), (5_000, 3));
    let (mount, budget) = (file.mount.clone(), file.mount.budget().clone());
    assert_eq!(budget.used(), 8 << 10);
    mount.close_file(file.cached);
    assert_eq!((mount.with_tree(|tree| tree.len()), budget.used()), (2, 0));
}

#[test]
fn trailing_slashes_and_symlinks_follow_posix() {
    let files = files(PathMode::Absolute, "");
    create(&files, "d/", NewEntry::Directory).unwrap();
    write(&files, "d/f", b"x").unwrap();
    create(&files, "l", NewEntry::Link("d".into())).unwrap();
    create(&files, "away", NewEntry::Link("d/new".into())).unwrap();
    let remove = |path: &str, is_directory| {
        now(files.remove(&files.resolve_nofollow(None, path)?, is_directory))
    };
    let new = OpenFlags { create: true, exclusive: true, ..OpenFlags::default() };
    for (result, error) in [
        (create(&files, "d", NewEntry::Directory), FileError::Exists),
        (create(&files, "s/", NewEntry::Link("d".into())), FileError::NotFound),
        (write(&files, "d/f/", b""), FileError::IsDirectory),
        (open(&files, "d/f/", OpenFlags::default()).map(drop), FileError::NotDirectory),
        (write(&files, "n/", b""), FileError::IsDirectory),
        (write(&files, "away", b""), FileError::Loop),
        (remove("d/f/", false), FileError::NotDirectory),
        (remove("l/", true), FileError::NotDirectory),
        (remove("d", true), FileError::NotEmpty),
        (remove("d", false), FileError::IsDirectory),
        (remove("d/.", true), FileError::Invalid),
        (open(&files, "away", new).map(drop), FileError::Exists),
    ] {
        assert_eq!(result, Err(error));
    }
    // Opening a dangling link creates its target.
    let flags = OpenFlags { create: true, follow: true, write: true, ..OpenFlags::default() };
    open(&files, "away", flags).unwrap();
    assert_eq!(read(&files, "l/new").unwrap(), b"");
    remove("l", false).unwrap();
    assert_eq!(rename(&files, "d", "e/"), Some(Ok(())));
    assert_eq!(rename(&files, "e", "e/x"), Some(Err(FileError::Invalid)));
    assert_eq!(rename(&files, "e/f", "g/"), Some(Err(FileError::NotDirectory)));
}

#[test]
fn confined_programs_cannot_leave_the_working_directory() {
    let files = files(PathMode::Confined, "data/run");
    write(&files, "a", b"1").unwrap();
    create(&files, "sub", NewEntry::Directory).unwrap();
    create(&files, "up", NewEntry::Link("../../a".into())).unwrap();
    let sub = files.resolve(None, "sub", true).unwrap().existing().ok();
    for (start, path) in [(None, "../x"), (None, "/a"), (None, "up"), (sub, "../a")] {
        assert_eq!(files.resolve(start, path, true), Err(FileError::Denied), "{path}");
    }
    assert!(files.resolve(None, "sub/../a", true).unwrap().existing().is_ok());
    assert_eq!(files.working_directory(), "/");
}

pub(super) fn entry(files: &FileNamespace, path: &str) -> Result<InodeRef, FileError> {
    files.resolve(None, path, true)?.existing()
}

#[test]
fn user_files_in_usr_coexist_with_the_zone_database() {
    let files = files(PathMode::Absolute, "");
    let tokyo = entry(&files, "usr/share/zoneinfo/Asia/Tokyo").unwrap();
    write(&files, "usr/share/own", b"1").unwrap();
    assert_eq!(read(&files, "usr/share/zoneinfo/../own").unwrap(), b"1");
    assert_eq!(entry(&files, "usr/share/zoneinfo/Asia/Tokyo"), Ok(tokyo));
    assert_eq!(write(&files, "usr/share/zoneinfo/UTC", b""), Err(FileError::Outside));
    assert_eq!(write(&files, "usr/share/zoneinfo/new", b""), Err(FileError::Outside));
    assert_eq!(create(&files, "usr/share/zoneinfo", NewEntry::Directory), Err(FileError::Exists));
}

#[test]
fn confined_programs_have_tmp_and_synthetic_files_in_their_working_directory() {
    let files = files(PathMode::Confined, "data/run");
    write(&files, "tmp/a", b"1").unwrap();
    assert!(matches!(entry(&files, "tmp/a"), Ok(InodeRef::Tmp(_))));
    assert_eq!(create(&files, "tmp", NewEntry::Directory), Err(FileError::Exists));
    for path in ["dev/null", "etc/hosts", "usr/share/zoneinfo/UTC"] {
        assert!(matches!(entry(&files, path), Ok(InodeRef::Synthetic(_))), "{path}");
    }
    for directory in ["tmp", "dev", "usr"] {
        assert_eq!(entry(&files, &format!("{directory}/..")), entry(&files, "."));
        assert_eq!(entry(&files, &format!("{directory}/../..")), Err(FileError::Denied));
    }
}

#[test]
fn confined_programs_can_create_their_own_tmp_and_dev() {
    let files = files(PathMode::Confined, "data/run");
    create(&files, "tmp", NewEntry::Directory).unwrap();
    for path in ["tmp/a", "dev/a"] {
        write(&files, path, b"1").unwrap();
        assert!(matches!(entry(&files, path), Ok(InodeRef::Tree(_))), "{path}");
    }
    assert!(matches!(entry(&files, "dev/null"), Ok(InodeRef::Synthetic(_))));
}

/// Returns the private files of a rank whose input contains a few files.
pub(super) fn rank(home: &[&str]) -> (PrivateRankFiles, Arc<FileNamespace>) {
    let mut input = bundle::MAGIC.to_vec();
    if !home.is_empty() {
        bundle::append(
            &mut input,
            bundle::WORKING_DIRECTORY,
            &bundle::encode_strings(home.iter().copied()),
        );
        bundle::append(&mut input, bundle::OUTPUT, b"");
        bundle::append(&mut input, ".faasm/outside/home/params.txt", b"above");
    }
    for path in ["in/a", "STOP", "params.txt"] {
        bundle::append(&mut input, path, b"given");
    }
    bundle::append(&mut input, bundle::ENVIRONMENT, b"A=1\0");
    bundle::append(&mut input, bundle::STDIN, b"typed");
    bundle::finish(&mut input);
    let mut input = Bytes::from(input);
    let (directory, environment) =
        now(PrivateRankFiles::from_input(&mut input, &ByteBudget::new(1 << 20))).unwrap();
    assert_eq!((&input[..], &environment[..]), (&b"typed"[..], &["A=1".to_owned()][..]));
    let files =
        FileNamespace::new(directory.directory.clone(), PathMode::Ambiguous, LayerSet::default());
    (directory, files)
}

pub(super) fn result_files(
    directory: &PrivateRankFiles,
    output: &'static [u8],
    max_bytes: u64,
) -> Vec<(String, String)> {
    let output = now(directory.results(Bytes::from_static(output), max_bytes)).unwrap();
    let text = |content: Bytes| String::from_utf8_lossy(&content).replace('\0', " ");
    let found = bundle::files(&output).unwrap_or_default();
    found.into_iter().map(|(name, content)| (name, text(content))).collect()
}

fn pairs(of: &[(&str, &str)]) -> Vec<(String, String)> {
    of.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect()
}

#[test]
fn results_contain_only_the_files_that_the_rank_changed() {
    let (directory, files) = rank(&[]);
    assert_eq!(now(directory.results(Bytes::new(), 1 << 20)), Ok(Bytes::new()));
    write(&files, "result", b"42").unwrap();
    assert_eq!(result_files(&directory, b"", 1 << 20), pairs(&[("result", "42")]));
    assert_eq!(now(directory.results(Bytes::from_static(b"own"), 1 << 20)).unwrap(), b"own"[..]);
    rename(&files, "in/a", "moved").unwrap().unwrap();
    write(&files, "empty", b"").unwrap();
    let expected = [("empty", ""), ("moved", "given"), ("result", "42")];
    assert_eq!(result_files(&directory, b"", 1 << 20), pairs(&expected));
    let left = (bundle::OMITTED, "empty\nmoved\nresult\n");
    assert_eq!(
        result_files(&directory, b"", 1000),
        pairs(&[left]),
        "omitted files should be listed"
    );
}

#[test]
fn a_full_report_includes_removed_files_and_outside_files() {
    let named = ["/home/run", "/home/params.txt", "/home/result", "/data/out/x"];
    let (directory, files) = rank(&named);
    assert_eq!(now(directory.results(Bytes::new(), 1 << 20)), Ok(Bytes::new()));
    assert_eq!(read(&files, "../params.txt").unwrap(), b"above");
    assert_eq!(read(&files, "params.txt").unwrap(), b"given");
    assert_eq!(read(&files, "../other"), Err(FileError::Outside));
    assert_eq!(read(&files, ".."), Err(FileError::Outside), "it cannot be listed");
    assert_eq!(write(&files, "../other", b"x"), Err(FileError::Outside));
    assert_eq!(files.resolve_nofollow(None, "/home/other"), Err(FileError::Outside));
    assert!(matches!(files.resolve(None, "..", true), Ok(ResolvedPath { entry: Some(_), .. })));
    create(&files, "a", NewEntry::Directory).unwrap();
    write(&files, "a/../../result", b"42").unwrap();
    now(files.remove(&files.resolve_nofollow(None, "STOP").unwrap(), false)).unwrap();
    rename(&files, "in/a", "in/b").unwrap().unwrap();
    write(&files, "/tmp/x", b"1").unwrap();
    assert_eq!(write(&files, "/data/out/y", b"2"), Err(FileError::Outside));
    write(&files, "/data/out/x.tmp", b"2").unwrap();
    let mut all = result_files(&directory, b"own", 1 << 20);
    all.sort();
    let mut expected = pairs(&[
        (bundle::OUTPUT, "own"),
        (bundle::REMOVED, "STOP in/a "),
        (".faasm/outside/tmp/x", "1"),
        (".faasm/outside/data/out/x.tmp", "2"),
        (".faasm/outside/home/result", "42"),
        ("in/b", "given"),
        ("a/", ""),
    ]);
    expected.sort();
    assert_eq!(all, expected);
}
