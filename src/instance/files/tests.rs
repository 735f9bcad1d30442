//! Tests of the file namespace, over in-memory trees.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;

use super::made::{DeviceFile, MadeKind};
use super::space::OpenManner;
use super::{
    FileSource, FileSpace, FoundPlace, OpenedPath, PathManner, Place, RankFolder, SpaceFile,
};
use crate::budget::ByteBudget;
use crate::files::FileError;
use crate::files::change::{NewEntry, ROOT};
use crate::id::Name;
use crate::wire::bundle;

/// Operations on an in-memory tree complete without waiting.
fn now<T>(does: impl Future<Output = T>) -> T {
    does.now_or_never().expect("an in-memory operation should not wait")
}

fn files(manner: PathManner, directory: &str) -> Arc<FileSpace> {
    let (budget, user) = (ByteBudget::new(1 << 20), Name::new("alice").unwrap());
    let directory = directory.to_owned();
    now(FileSource { trees: None, user, directory, budget, manner }.mount()).unwrap()
}

fn make(files: &FileSpace, path: &str, what: NewEntry) -> Result<(), FileError> {
    now(files.make_new(&files.find_name(None, path)?, what))
}

fn open(files: &FileSpace, path: &str, how: OpenManner) -> Result<SpaceFile, FileError> {
    match now(files.open(None, path, how))? {
        OpenedPath::File(file) => Ok(file),
        _ => Err(FileError::IsFolder),
    }
}

fn write(files: &FileSpace, path: &str, text: &[u8]) -> Result<(), FileError> {
    let how = OpenManner { create: true, truncate: true, write: true, ..OpenManner::default() };
    let file = open(files, path, how)?;
    now(file.mount.write_file(&file.copy, 0, text))
}

fn text(files: &FileSpace, path: &str) -> Result<Vec<u8>, FileError> {
    let file = open(files, path, OpenManner { follow: true, ..OpenManner::default() })?;
    let mut bytes = vec![0; 100];
    let count = now(file.mount.read_file(&file.copy, 0, &mut bytes))?;
    bytes.truncate(count);
    Ok(bytes)
}

fn rename(files: &FileSpace, from: &str, to: &str) -> Option<Result<(), FileError>> {
    let find = |path| files.find_name(None, path).unwrap();
    now(files.rename(&find(from), &find(to)))
}

#[test]
fn devices_and_texts_are_there_and_a_users_own_go_before_those_in_etc() {
    let files = files(PathManner::Whole, "");
    let kind = |path: &str| match files.find(None, path, true).and_then(|found| found.there()) {
        Ok(Place::Made(entry)) => Ok(Some(entry.kind())),
        there => there.map(|_| None),
    };
    assert_eq!(kind("/dev/null"), Ok(Some(MadeKind::Device(DeviceFile::Null))));
    assert_eq!(kind("dev/../proc/self/.."), kind("proc"));
    assert_eq!(kind("dev/.."), Ok(None));
    assert_eq!(
        (kind("dev/null/x"), kind("dev/x")),
        (Err(FileError::NoFolder), Err(FileError::Missing))
    );
    make(&files, "null", NewEntry::Link("/dev/null".into())).unwrap();
    assert_eq!(kind("null"), kind("/dev/null"));
    assert_eq!(write(&files, "dev/own", b"x"), Err(FileError::Outside));
    assert!(matches!(kind("etc/hosts"), Ok(Some(MadeKind::Text(_)))));
    make(&files, "etc", NewEntry::Folder).unwrap();
    write(&files, "etc/hosts", b"own").unwrap();
    assert_eq!(text(&files, "etc/hosts").unwrap(), b"own");
    assert!(matches!(kind("/etc/passwd"), Ok(Some(MadeKind::Text(_)))));
}

#[test]
fn temporary_files_are_in_memory_and_move_to_others_only_by_copying() {
    let files = files(PathManner::Whole, "data//run");
    assert_eq!(files.directory(), "/data/run");
    write(&files, "tmp/a", b"1").unwrap();
    write(&files, "b", b"2").unwrap();
    assert!(matches!(files.find(None, "/tmp/a", true).unwrap().entry, Some(Place::Scratch(_))));
    assert_eq!(files.find(None, "tmp/../b", true).unwrap().folder, Place::Own(ROOT));
    assert_eq!(rename(&files, "tmp/a", "c"), None);
    assert_eq!(rename(&files, "tmp/a", "tmp/c"), Some(Ok(())));
    assert_eq!(
        (text(&files, "tmp/c").unwrap(), text(&files, "tmp/a")),
        (b"1".to_vec(), Err(FileError::Missing))
    );
    let top = files.find_name(None, "tmp").unwrap();
    assert_eq!(now(files.remove(&top, true)), Err(FileError::Denied));
}

#[test]
fn a_removed_file_lives_as_long_as_it_is_open_and_then_takes_nothing() {
    let files = files(PathManner::Whole, "");
    write(&files, "f", &[1; 5_000]).unwrap();
    let file = open(&files, "f", OpenManner::default()).unwrap();
    let entries = || file.mount.look(|tree| tree.len());
    now(files.remove(&files.find_name(None, "f").unwrap(), false)).unwrap();
    write(&files, "other", b"").unwrap();
    assert_eq!((files.about(file.place).unwrap().size, entries()), (5_000, 3));
    let (mount, budget) = (file.mount.clone(), file.mount.budget().clone());
    assert_eq!(budget.used(), 8 << 10);
    mount.let_go(file.copy);
    assert_eq!((mount.look(|tree| tree.len()), budget.used()), (2, 0));
}

#[test]
fn slashes_links_and_names_mean_what_posix_says() {
    let files = files(PathManner::Whole, "");
    make(&files, "d/", NewEntry::Folder).unwrap();
    write(&files, "d/f", b"x").unwrap();
    make(&files, "l", NewEntry::Link("d".into())).unwrap();
    make(&files, "away", NewEntry::Link("d/new".into())).unwrap();
    let remove =
        |path: &str, is_folder| now(files.remove(&files.find_name(None, path)?, is_folder));
    let new = OpenManner { create: true, exclusive: true, ..OpenManner::default() };
    for (result, error) in [
        (make(&files, "d", NewEntry::Folder), FileError::Exists),
        (make(&files, "s/", NewEntry::Link("d".into())), FileError::Missing),
        (write(&files, "d/f/", b""), FileError::IsFolder),
        (open(&files, "d/f/", OpenManner::default()).map(drop), FileError::NoFolder),
        (write(&files, "n/", b""), FileError::IsFolder),
        (write(&files, "away", b""), FileError::Loop),
        (remove("d/f/", false), FileError::NoFolder),
        (remove("l/", true), FileError::NoFolder),
        (remove("d", true), FileError::NotEmpty),
        (remove("d", false), FileError::IsFolder),
        (remove("d/.", true), FileError::Invalid),
        (open(&files, "away", new).map(drop), FileError::Exists),
    ] {
        assert_eq!(result, Err(error));
    }
    // Opening a dangling link creates its target.
    let how = OpenManner { create: true, follow: true, write: true, ..OpenManner::default() };
    open(&files, "away", how).unwrap();
    assert_eq!(text(&files, "l/new").unwrap(), b"");
    remove("l", false).unwrap();
    assert_eq!(rename(&files, "d", "e/"), Some(Ok(())));
    assert_eq!(rename(&files, "e", "e/x"), Some(Err(FileError::Invalid)));
    assert_eq!(rename(&files, "e/f", "g/"), Some(Err(FileError::NoFolder)));
}

#[test]
fn programs_that_know_no_working_directory_see_nothing_else() {
    let files = files(PathManner::Confined, "data/run");
    write(&files, "a", b"1").unwrap();
    make(&files, "sub", NewEntry::Folder).unwrap();
    make(&files, "up", NewEntry::Link("../../a".into())).unwrap();
    let sub = files.find(None, "sub", true).unwrap().there().ok();
    for (start, path) in [(None, "../x"), (None, "/a"), (None, "up"), (sub, "../a")] {
        assert_eq!(files.find(start, path, true), Err(FileError::Denied), "{path}");
    }
    assert!(files.find(None, "sub/../a", true).unwrap().there().is_ok());
    assert_eq!(files.directory(), "/");
}

/// Returns the private files of a rank whose input contains a few files.
fn rank(home: &[&str]) -> (RankFolder, Arc<FileSpace>) {
    let mut input = bundle::MAGIC.to_vec();
    if !home.is_empty() {
        bundle::append(&mut input, bundle::HOME, &bundle::with_nuls(home.iter().copied()));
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
    let (folder, environment) = now(RankFolder::of(&mut input, &ByteBudget::new(1 << 20))).unwrap();
    assert_eq!((&input[..], &environment[..]), (&b"typed"[..], &["A=1".to_owned()][..]));
    let files = FileSpace::new(folder.folder.clone(), PathManner::Either);
    (folder, files)
}

fn back(folder: &RankFolder, output: &'static [u8], most: u64) -> Vec<(String, String)> {
    let output = now(folder.results(Bytes::from_static(output), most)).unwrap();
    let text = |content: Bytes| String::from_utf8_lossy(&content).replace('\0', " ");
    let found = bundle::files(&output).unwrap_or_default();
    found.into_iter().map(|(name, content)| (name, text(content))).collect()
}

fn pairs(of: &[(&str, &str)]) -> Vec<(String, String)> {
    of.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect()
}

#[test]
fn what_a_rank_wrote_comes_back_and_what_was_given_does_not() {
    let (folder, files) = rank(&[]);
    assert_eq!(now(folder.results(Bytes::new(), 1 << 20)), Ok(Bytes::new()));
    write(&files, "result", b"42").unwrap();
    assert_eq!(back(&folder, b"", 1 << 20), pairs(&[("result", "42")]));
    assert_eq!(now(folder.results(Bytes::from_static(b"own"), 1 << 20)).unwrap(), b"own"[..]);
    rename(&files, "in/a", "moved").unwrap().unwrap();
    write(&files, "empty", b"").unwrap();
    let due = [("empty", ""), ("moved", "given"), ("result", "42")];
    assert_eq!(back(&folder, b"", 1 << 20), pairs(&due));
    let left = (bundle::LEFT_OUT, "empty\nmoved\nresult\n");
    assert_eq!(back(&folder, b"", 1000), pairs(&[left]), "omitted files should be listed");
}

#[test]
fn who_says_where_the_folder_is_hears_of_removed_files_and_of_those_outside() {
    let named = ["/home/run", "/home/params.txt", "/home/result", "/data/out/x"];
    let (folder, files) = rank(&named);
    assert_eq!(now(folder.results(Bytes::new(), 1 << 20)), Ok(Bytes::new()));
    assert_eq!(text(&files, "../params.txt").unwrap(), b"above");
    assert_eq!(text(&files, "params.txt").unwrap(), b"given");
    assert_eq!(text(&files, "../other"), Err(FileError::Outside));
    assert_eq!(text(&files, ".."), Err(FileError::Outside), "it cannot be listed");
    assert_eq!(write(&files, "../other", b"x"), Err(FileError::Outside));
    assert_eq!(files.find_name(None, "/home/other"), Err(FileError::Outside));
    assert!(matches!(files.find(None, "..", true), Ok(FoundPlace { entry: Some(_), .. })));
    make(&files, "a", NewEntry::Folder).unwrap();
    write(&files, "a/../../result", b"42").unwrap();
    now(files.remove(&files.find_name(None, "STOP").unwrap(), false)).unwrap();
    rename(&files, "in/a", "in/b").unwrap().unwrap();
    write(&files, "/tmp/x", b"1").unwrap();
    assert_eq!(write(&files, "/data/out/y", b"2"), Err(FileError::Outside));
    write(&files, "/data/out/x.tmp", b"2").unwrap();
    let mut all = back(&folder, b"own", 1 << 20);
    all.sort();
    let mut due = pairs(&[
        (bundle::OUTPUT, "own"),
        (bundle::REMOVED, "STOP in/a "),
        (".faasm/outside/tmp/x", "1"),
        (".faasm/outside/data/out/x.tmp", "2"),
        (".faasm/outside/home/result", "42"),
        ("in/b", "given"),
        ("a/", ""),
    ]);
    due.sort();
    assert_eq!(all, due);
}
