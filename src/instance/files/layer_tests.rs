//! Tests of layers in the file namespace, over in-memory trees.

use std::sync::Arc;

use faasm_files::change::NewEntry;
use faasm_files::{FileError, JobDirectory};

use super::tests::{create, entry, files, now, rank, rename, result_files, write};
use super::{FileNamespace, OpenFlags, OpenedPath, PathMode};
use crate::layers::tests::archive;
use crate::layers::{LayerSet, LayerTree};

fn with_layers(directory: &JobDirectory, path_mode: PathMode) -> Arc<FileNamespace> {
    let layer = |name: &str, members: &[&str]| {
        (name.to_owned(), Arc::new(LayerTree::parse(archive(members)).unwrap()))
    };
    let app = layer("app", &["a", "data/x", "data/y", "etc/own", "out -> /own"]);
    let layers = vec![app, layer("lib", &["m/n"])];
    let layers = LayerSet { layers, working_directory_layer: Some("app".into()) };
    FileNamespace::new(directory.clone(), path_mode, layers)
}

fn namespace(path_mode: PathMode, directory: &str) -> Arc<FileNamespace> {
    with_layers(&files(path_mode, directory).workdir, path_mode)
}

fn read(files: &FileNamespace, path: &str) -> Result<String, FileError> {
    let flags = OpenFlags { follow: true, ..OpenFlags::default() };
    let bytes = match now(files.open(None, path, flags))? {
        OpenedPath::LayerFile(_, content) => content.to_vec(),
        OpenedPath::File(file) => {
            let mut bytes = vec![0; 100];
            let count = now(file.mount.read_file(&file.cached, 0, &mut bytes))?;
            bytes[..count].to_vec()
        }
        _ => return Err(FileError::IsDirectory),
    };
    Ok(String::from_utf8(bytes).unwrap())
}

/// Lists a directory one entry at a time, and calls `each` between entries.
fn list(files: &FileNamespace, path: &str, each: impl Fn(&str)) -> Vec<String> {
    let (directory, mut names, mut after) = (entry(files, path).unwrap(), Vec::new(), 0);
    loop {
        let mut next = None;
        let visited = files.list(directory, after, |position, name, _, _| {
            next = Some((position, name.to_owned()));
            false
        });
        visited.unwrap();
        let Some((position, name)) = next else { return names };
        each(&name);
        names.push(name);
        after = position;
    }
}

#[test]
fn layers_and_the_users_own_opt_coexist() {
    let plain = files(PathMode::Absolute, "");
    assert_eq!(entry(&plain, "opt"), Err(FileError::NotFound));
    let files = with_layers(&plain.workdir, PathMode::Absolute);
    assert_eq!(list(&files, "opt", |_| ()), ["app", "lib"]);
    write(&files, "opt/own", b"1").unwrap();
    write(&plain, "opt/lib", b"hidden").unwrap();
    assert_eq!(list(&files, "opt", |_| ()), ["app", "lib", "own"]);
    assert_eq!(read(&files, "opt/lib/../own").unwrap(), "1");
    let opt = entry(&files, "opt").ok();
    assert_eq!(
        files.resolve(opt, "lib/m/n", true).unwrap().existing(),
        entry(&files, "opt/lib/m/n")
    );
    assert_eq!(write(&files, "opt/lib/m/n", b""), Err(FileError::ReadOnly));
    assert_eq!(rename(&files, "opt/own", "opt/lib"), Some(Err(FileError::ReadOnly)));
}

#[test]
fn only_paths_that_cannot_leave_a_layer_skip_the_users_tree() {
    let files = namespace(PathMode::Absolute, "");
    for path in ["opt/app", "opt/app/data/../a", "./opt//app/missing/../../x"] {
        assert!(files.stays_in_layer(None, path), "{path}");
    }
    for path in ["opt", "opt/own", "opt/app/..", "opt/app/out", "opt/app/faasm:/x", "data/x"] {
        assert!(!files.stays_in_layer(None, path), "{path}");
    }
    assert!(!files.stays_in_layer(entry(&files, "data").ok(), "x"));
}

#[test]
fn the_working_directory_overlays_its_layer() {
    for (path_mode, prefix) in [(PathMode::Absolute, "run/"), (PathMode::Confined, "")] {
        let files = namespace(path_mode, "run");
        let at = |path: &str| format!("{prefix}{path}");
        assert_eq!(read(&files, &at("data/x")).unwrap(), "data/x");
        assert_eq!(create(&files, &at("data"), NewEntry::Directory), Err(FileError::Exists));
        assert_eq!(rename(&files, &at("a"), &at("b")), Some(Err(FileError::ReadOnly)));
        write(&files, &at("data/new"), b"1").unwrap();
        let flags = OpenFlags { write: true, ..OpenFlags::default() };
        let Ok(OpenedPath::File(file)) = now(files.open(None, &at("data/y"), flags)) else {
            panic!("the file should be copied up");
        };
        now(file.mount.write_file(&file.cached, 0, b"D")).unwrap();
        assert_eq!(read(&files, &at("data/y")).unwrap(), "Data/y");
        assert_eq!(read(&files, "opt/app/data/y").unwrap(), "data/y");
        let rewrite = |name: &str| write(&files, &at(&format!("data/{name}")), b"2").unwrap();
        assert_eq!(list(&files, &at("data"), rewrite), ["x", "y", "new"]);
        assert!(entry(&files, "etc/hosts").is_ok() && entry(&files, &at("etc/own")).is_ok());
    }
}

#[test]
fn a_job_never_returns_layers_even_if_it_runs_in_their_directory() {
    for (home, shows_layer) in [("/home/run", false), ("/opt/app", true)] {
        let (rank_files, _) = rank(&[home]);
        let files = with_layers(&rank_files.directory, PathMode::Ambiguous);
        assert_eq!(read(&files, "opt/app/a").unwrap(), "a");
        assert_eq!(read(&files, "opt/lib/m/n").unwrap(), "m/n");
        assert_eq!(read(&files, "a").is_ok(), shows_layer);
        assert_eq!(read(&files, &format!("{home}/params.txt")).unwrap(), "given");
        assert_eq!(write(&files, "/opt/new", b""), Err(FileError::Outside));
        write(&files, &format!("{home}/result"), b"1").unwrap();
        assert_eq!(
            result_files(&rank_files, b"", 1 << 20),
            [("result".to_owned(), "1".to_owned())]
        );
    }
}
