use super::*;
use crate::change::{PutCondition, PutFile, WriteBack, WriteTarget};

fn apply_one(tree: &mut FileTree, change: TreeChange) -> Result<u64, FileError> {
    let now = tree.now + 1;
    tree.apply(&[change], now, (now, 1_000 * now)).results.remove(0)
}

fn create(
    tree: &mut FileTree,
    directory: Inode,
    name: &str,
    kind: NewEntry,
) -> Result<u64, FileError> {
    apply_one(tree, TreeChange::Create { directory, name: name.into(), kind, mode: 0o644 })
}

fn rename(tree: &mut FileTree, from: (Inode, &str), to: (Inode, &str)) -> Result<u64, FileError> {
    let named = |(directory, name): (Inode, &str)| (directory, name.to_owned());
    apply_one(tree, TreeChange::Rename { from: named(from), to: named(to) })
}

fn remove(
    tree: &mut FileTree,
    directory: Inode,
    name: &str,
    is_directory: bool,
) -> Result<u64, FileError> {
    apply_one(tree, TreeChange::Remove { directory, name: name.into(), is_directory })
}

#[test]
fn names_behave_as_in_posix() {
    let mut tree = FileTree::default();
    let a = create(&mut tree, ROOT, "a", NewEntry::Directory).unwrap();
    let file = create(&mut tree, a, "f", NewEntry::File).unwrap();
    assert_eq!(create(&mut tree, a, "f", NewEntry::File), Err(FileError::Exists));
    assert_eq!(create(&mut tree, file, "x", NewEntry::File), Err(FileError::NotDirectory));
    for bad in ["", ".", "..", "x/y", "x\0"] {
        assert_eq!(
            create(&mut tree, ROOT, bad, NewEntry::File),
            Err(FileError::Invalid),
            "{bad:?}"
        );
    }
    assert_eq!(remove(&mut tree, ROOT, "a", true), Err(FileError::NotEmpty));
    assert_eq!(remove(&mut tree, ROOT, "a", false), Err(FileError::IsDirectory));
    assert_eq!(remove(&mut tree, a, "f", true), Err(FileError::NotDirectory));
    // A directory cannot be moved into itself, at any depth.
    let b = create(&mut tree, a, "b", NewEntry::Directory).unwrap();
    assert_eq!(rename(&mut tree, (ROOT, "a"), (b, "c")), Err(FileError::Invalid));
    assert_eq!(rename(&mut tree, (a, "f"), (ROOT, "a")), Err(FileError::NotEmpty));
    assert_eq!(rename(&mut tree, (a, "f"), (a, "b")), Err(FileError::IsDirectory));
    assert_eq!(rename(&mut tree, (a, "b"), (a, "f")), Err(FileError::NotDirectory));
    rename(&mut tree, (a, "f"), (ROOT, "g")).unwrap();
    rename(&mut tree, (a, "b"), (ROOT, "b")).unwrap();
    assert_eq!(tree.directory(b).unwrap().parent, ROOT);
    assert_eq!((tree.child(a, "f"), tree.child(ROOT, "g")), (Err(FileError::NotFound), Ok(file)));
    remove(&mut tree, ROOT, "a", true).unwrap();
    assert_eq!(create(&mut tree, a, "late", NewEntry::File), Err(FileError::NotFound));
}

#[test]
fn a_file_exists_while_it_is_linked_or_held() {
    let mut tree = FileTree::default();
    let file = create(&mut tree, ROOT, "f", NewEntry::File).unwrap();
    let piece = PieceId { created_ms: 1, random: 1, pack_len: 0 };
    apply_one(&mut tree, TreeChange::Write { file, off: 0, len: 9, piece: Some((piece, 0)) })
        .unwrap();
    apply_one(&mut tree, TreeChange::Link { directory: ROOT, name: "g".into(), file }).unwrap();
    assert_eq!(tree.entry(file).unwrap().attributes.links, 2);
    remove(&mut tree, ROOT, "f", false).unwrap();
    remove(&mut tree, ROOT, "g", false).unwrap();
    assert_eq!(apply_one(&mut tree, TreeChange::Append { file, len: 1 }), Ok(9));
    let unlinked = tree.now;
    apply_one(&mut tree, TreeChange::Hold { files: vec![file] }).unwrap();
    assert_eq!(apply_one(&mut tree, TreeChange::Reclaim { before: unlinked }), Ok(0), "it is held");
    let effects = tree.apply(&[TreeChange::Reclaim { before: tree.now }], tree.now, (0, 0));
    assert_eq!((tree.entry(file), effects.unused), (Err(FileError::NotFound), vec![piece]));
    assert_eq!(tree.usage(), &StorageUsage::default());
}

#[test]
fn a_piece_is_unused_when_its_last_byte_is_gone_or_its_write_was_rejected() {
    let mut tree = FileTree::default();
    let file = create(&mut tree, ROOT, "f", NewEntry::File).unwrap();
    let piece = |random| PieceId { created_ms: 1, random, pack_len: 0 };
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
        create(&mut tree, ROOT, name, NewEntry::File).unwrap();
    }
    rename(&mut tree, (ROOT, "new"), (ROOT, "a")).unwrap();
    let names: Vec<_> =
        tree.directory(ROOT).unwrap().after(0).map(|(_, name, _)| &**name).collect();
    assert_eq!(names, ["a", "b"]);
}

#[test]
fn a_failed_change_still_consumes_its_inline_data() {
    let mut tree = FileTree::default();
    let file = create(&mut tree, ROOT, "f", NewEntry::File).unwrap();
    let changes = [
        TreeChange::Append { file: 99, len: 10 },
        TreeChange::Append { file, len: 5 },
        TreeChange::Write { file, off: 2, len: 1, piece: None },
    ];
    let effects = tree.apply(&changes, 0, (50, 500));
    assert_eq!(effects.results, [Err(FileError::NotFound), Ok(0), Ok(0)]);
    let found: Vec<_> =
        tree.extents(file).unwrap().within(0, 9).map(|p| (p.off, p.source)).collect();
    let log = ByteSource::Log;
    assert_eq!(found, [(0, log(510)), (2, log(515)), (3, log(513))]);
}

#[test]
fn a_snapshot_restores_the_same_tree() {
    let mut tree = FileTree::default();
    let directory = create(&mut tree, ROOT, "dir", NewEntry::Directory).unwrap();
    for n in 0..5_000 {
        let file = create(&mut tree, directory, &format!("f{n}"), NewEntry::File).unwrap();
        apply_one(&mut tree, TreeChange::Append { file, len: n }).unwrap();
    }
    create(&mut tree, ROOT, "link", NewEntry::Link("dir/f1".into())).unwrap();
    remove(&mut tree, directory, "f7", false).unwrap();
    let mut restored = FileTree::default();
    tree.snapshot().chunks(100).for_each(|items| restored.restore(items.to_vec()));
    assert!(restored == tree);
}

#[test]
fn a_put_replaces_a_file_only_if_its_condition_holds() {
    let mut tree = FileTree::default();
    let old = create(&mut tree, ROOT, "f", NewEntry::File).unwrap();
    let piece = PieceId { created_ms: 1, random: 1, pack_len: 0 };
    let put = |condition, name: &str, parts| {
        let (name, modified) = (name.to_owned(), Some(7));
        TreeChange::Put(Box::new(PutFile {
            directory: ROOT,
            name,
            mode: None,
            modified,
            condition,
            parts,
        }))
    };
    let part = || vec![(5, None), (9, Some((piece, 3)))];
    for (condition, name) in [
        (PutCondition::Absent, "f"),
        (PutCondition::Exists, "g"),
        (PutCondition::Version(old, 99), "f"),
    ] {
        assert_eq!(
            apply_one(&mut tree, put(condition, name, part())),
            Err(FileError::Exists),
            "{condition:?}"
        );
    }
    assert_eq!(tree.child(ROOT, "f"), Ok(old));
    let new = apply_one(&mut tree, put(PutCondition::Version(old, 0), "f", part())).unwrap();
    assert_eq!((tree.child(ROOT, "f"), tree.directory(ROOT).unwrap().len()), (Ok(new), 1));
    let attributes = tree.entry(new).unwrap().attributes;
    assert_eq!((attributes.mode, attributes.modified, attributes.links), (0o644, 7, 1));
    assert_eq!(tree.entry(old).unwrap().attributes.links, 0, "open descriptors keep the old file");
    let sizes: Vec<_> = tree.extents(new).unwrap().iter().map(|p| (p.off, p.len)).collect();
    assert_eq!(sizes, [(0, 5), (5, 9)]);
    create(&mut tree, ROOT, "d", NewEntry::Directory).unwrap();
    assert_eq!(
        apply_one(&mut tree, put(PutCondition::Any, "d", vec![])),
        Err(FileError::IsDirectory)
    );
    assert_eq!(apply_one(&mut tree, put(PutCondition::Any, "..", vec![])), Err(FileError::Invalid));
}
