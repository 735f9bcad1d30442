use super::*;
use crate::files::change::{PutCondition, PutFile, WriteBack, WriteTarget};

fn done(tree: &mut FileTree, change: TreeChange) -> Result<u64, FileError> {
    let now = tree.now + 1;
    tree.apply(&[change], now, (now, 1_000 * now)).results.remove(0)
}

fn make(tree: &mut FileTree, folder: Inode, name: &str, what: NewEntry) -> Result<u64, FileError> {
    done(tree, TreeChange::Make { folder, name: name.into(), what, mode: 0o644 })
}

fn rename(tree: &mut FileTree, from: (Inode, &str), to: (Inode, &str)) -> Result<u64, FileError> {
    let named = |(folder, name): (Inode, &str)| (folder, name.to_owned());
    done(tree, TreeChange::Rename { from: named(from), to: named(to) })
}

fn remove(
    tree: &mut FileTree,
    folder: Inode,
    name: &str,
    is_folder: bool,
) -> Result<u64, FileError> {
    done(tree, TreeChange::Remove { folder, name: name.into(), is_folder })
}

#[test]
fn names_behave_as_in_posix() {
    let mut tree = FileTree::default();
    let a = make(&mut tree, ROOT, "a", NewEntry::Folder).unwrap();
    let file = make(&mut tree, a, "f", NewEntry::File).unwrap();
    assert_eq!(make(&mut tree, a, "f", NewEntry::File), Err(FileError::Exists));
    assert_eq!(make(&mut tree, file, "x", NewEntry::File), Err(FileError::NoFolder));
    for bad in ["", ".", "..", "x/y", "x\0"] {
        assert_eq!(make(&mut tree, ROOT, bad, NewEntry::File), Err(FileError::Invalid), "{bad:?}");
    }
    assert_eq!(remove(&mut tree, ROOT, "a", true), Err(FileError::NotEmpty));
    assert_eq!(remove(&mut tree, ROOT, "a", false), Err(FileError::IsFolder));
    assert_eq!(remove(&mut tree, a, "f", true), Err(FileError::NoFolder));
    // A directory cannot be moved into itself, at any depth.
    let b = make(&mut tree, a, "b", NewEntry::Folder).unwrap();
    assert_eq!(rename(&mut tree, (ROOT, "a"), (b, "c")), Err(FileError::Invalid));
    assert_eq!(rename(&mut tree, (a, "f"), (ROOT, "a")), Err(FileError::NotEmpty));
    assert_eq!(rename(&mut tree, (a, "f"), (a, "b")), Err(FileError::IsFolder));
    assert_eq!(rename(&mut tree, (a, "b"), (a, "f")), Err(FileError::NoFolder));
    rename(&mut tree, (a, "f"), (ROOT, "g")).unwrap();
    rename(&mut tree, (a, "b"), (ROOT, "b")).unwrap();
    assert_eq!(tree.folder(b).unwrap().parent, ROOT);
    assert_eq!((tree.child(a, "f"), tree.child(ROOT, "g")), (Err(FileError::Missing), Ok(file)));
    remove(&mut tree, ROOT, "a", true).unwrap();
    assert_eq!(make(&mut tree, a, "late", NewEntry::File), Err(FileError::Missing));
}

#[test]
fn a_file_lives_as_long_as_a_name_or_somebody_who_holds_it() {
    let mut tree = FileTree::default();
    let file = make(&mut tree, ROOT, "f", NewEntry::File).unwrap();
    let piece = PieceId { made_ms: 1, random: 1, pack: 0 };
    done(&mut tree, TreeChange::Write { file, off: 0, len: 9, piece: Some((piece, 0)) }).unwrap();
    done(&mut tree, TreeChange::Link { folder: ROOT, name: "g".into(), file }).unwrap();
    assert_eq!(tree.entry(file).unwrap().facts.links, 2);
    remove(&mut tree, ROOT, "f", false).unwrap();
    remove(&mut tree, ROOT, "g", false).unwrap();
    assert_eq!(done(&mut tree, TreeChange::Append { file, len: 1 }), Ok(9));
    let unlinked = tree.now;
    done(&mut tree, TreeChange::Hold { files: vec![file] }).unwrap();
    assert_eq!(done(&mut tree, TreeChange::Reclaim { before: unlinked }), Ok(0), "it is held");
    let effects = tree.apply(&[TreeChange::Reclaim { before: tree.now }], tree.now, (0, 0));
    assert_eq!((tree.entry(file), effects.unused), (Err(FileError::Missing), vec![piece]));
    assert_eq!(tree.usage(), &StorageUsage::default());
}

#[test]
fn a_piece_is_unused_when_its_last_byte_is_gone_or_its_write_was_rejected() {
    let mut tree = FileTree::default();
    let file = make(&mut tree, ROOT, "f", NewEntry::File).unwrap();
    let piece = |random| PieceId { made_ms: 1, random, pack: 0 };
    let write = |file, range, random| {
        let (piece, target) = (Some(piece(random)), WriteTarget::Ranges(vec![range]));
        TreeChange::WriteBack(Box::new(WriteBack { file, fence: None, piece, target }))
    };
    let mut unused = |change| tree.apply(&[change], 0, (0, 0)).unused;
    assert_eq!(unused(write(file, (0, 100), 1)), []);
    assert_eq!(unused(write(file, (50, 10), 2)), []);
    assert_eq!(unused(write(file, (0, 50), 3)), [], "the end of the first is still used");
    assert_eq!(unused(TreeChange::Resize { file, len: 55 }), [piece(1)]);
    assert_eq!(unused(write(99, (0, 1), 4)), [piece(4)]);
}

#[test]
fn replacing_a_name_keeps_its_position_in_the_directory() {
    let mut tree = FileTree::default();
    for name in ["a", "b", "new"] {
        make(&mut tree, ROOT, name, NewEntry::File).unwrap();
    }
    rename(&mut tree, (ROOT, "new"), (ROOT, "a")).unwrap();
    let names: Vec<_> = tree.folder(ROOT).unwrap().after(0).map(|(_, name, _)| &**name).collect();
    assert_eq!(names, ["a", "b"]);
}

#[test]
fn each_change_takes_its_bytes_also_behind_one_that_failed() {
    let mut tree = FileTree::default();
    let file = make(&mut tree, ROOT, "f", NewEntry::File).unwrap();
    let changes = [
        TreeChange::Append { file: 99, len: 10 },
        TreeChange::Append { file, len: 5 },
        TreeChange::Write { file, off: 2, len: 1, piece: None },
    ];
    let effects = tree.apply(&changes, 0, (50, 500));
    assert_eq!(effects.results, [Err(FileError::Missing), Ok(0), Ok(0)]);
    let found: Vec<_> = tree.extents(file).unwrap().within(0, 9).map(|p| (p.off, p.from)).collect();
    let log = ByteSource::Log;
    assert_eq!(found, [(0, log(510)), (2, log(515)), (3, log(513))]);
}

#[test]
fn an_image_is_the_tree() {
    let mut tree = FileTree::default();
    let folder = make(&mut tree, ROOT, "dir", NewEntry::Folder).unwrap();
    for n in 0..5_000 {
        let file = make(&mut tree, folder, &format!("f{n}"), NewEntry::File).unwrap();
        done(&mut tree, TreeChange::Append { file, len: n }).unwrap();
    }
    make(&mut tree, ROOT, "link", NewEntry::Link("dir/f1".into())).unwrap();
    remove(&mut tree, folder, "f7", false).unwrap();
    let mut restored = FileTree::default();
    tree.image().chunks(100).for_each(|items| restored.restore(items.to_vec()));
    assert!(restored == tree);
}

#[test]
fn a_file_is_put_whole_if_what_was_there_is_what_was_meant() {
    let mut tree = FileTree::default();
    let old = make(&mut tree, ROOT, "f", NewEntry::File).unwrap();
    let piece = PieceId { made_ms: 1, random: 1, pack: 0 };
    let put = |only, name: &str, parts| {
        let (name, modified) = (name.to_owned(), Some(7));
        TreeChange::Put(Box::new(PutFile { folder: ROOT, name, mode: None, modified, only, parts }))
    };
    let part = || vec![(5, None), (9, Some((piece, 3)))];
    for (only, name) in [
        (PutCondition::Missing, "f"),
        (PutCondition::Exists, "g"),
        (PutCondition::Is(old, 99), "f"),
    ] {
        assert_eq!(done(&mut tree, put(only, name, part())), Err(FileError::Exists), "{only:?}");
    }
    assert_eq!(tree.child(ROOT, "f"), Ok(old));
    let new = done(&mut tree, put(PutCondition::Is(old, 0), "f", part())).unwrap();
    assert_eq!((tree.child(ROOT, "f"), tree.folder(ROOT).unwrap().len()), (Ok(new), 1));
    let facts = tree.entry(new).unwrap().facts;
    assert_eq!((facts.mode, facts.modified, facts.links), (0o644, 7, 1));
    assert_eq!(tree.entry(old).unwrap().facts.links, 0, "open descriptors keep the old file");
    let sizes: Vec<_> = tree.extents(new).unwrap().parts().map(|p| (p.off, p.len)).collect();
    assert_eq!(sizes, [(0, 5), (5, 9)]);
    make(&mut tree, ROOT, "d", NewEntry::Folder).unwrap();
    assert_eq!(done(&mut tree, put(PutCondition::Any, "d", vec![])), Err(FileError::IsFolder));
    assert_eq!(done(&mut tree, put(PutCondition::Any, "..", vec![])), Err(FileError::Invalid));
}
