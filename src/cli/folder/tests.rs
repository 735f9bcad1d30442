use super::*;

fn archive(of: &[(&str, &str)]) -> Vec<u8> {
    let mut archive = bundle::MAGIC.to_vec();
    of.iter().for_each(|(name, text)| bundle::append(&mut archive, name, text.as_bytes()));
    bundle::finish(&mut archive);
    archive
}

fn no_more(_: &Path, _: &Path) -> Result<(), CliError> {
    Err(CliError::local("it is not there"))
}

fn text(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// A working directory whose job received `in`, `gone`, `sub/gone`, and `../named`.
fn sent(dir: &Path) -> Folder {
    let home = dir.join("home");
    fs::create_dir_all(home.join("sub")).unwrap();
    let words = ["out=../named".to_owned(), dir.join("new").display().to_string()];
    let mut folder = Folder::at(home.clone(), &words, &[]).unwrap();
    for name in ["in", "gone", "sub/gone", "../named"] {
        fs::write(home.join(name), name).unwrap();
        let about = home.join(name).metadata().unwrap();
        let sends = |folder: &mut Folder| folder.sends(Path::new(name), &about).unwrap();
        assert!(!sends(&mut folder).unwrap().contains(".."));
        assert_eq!(sends(&mut folder), None, "a file should be sent only once");
    }
    folder
}

#[test]
fn what_ranks_did_is_done_where_it_belongs_and_nowhere_else() {
    let dir = tempfile::tempdir().unwrap();
    let folder = sent(dir.path());
    let home = dir.path().join("home");
    fs::write(home.join("own"), "own").unwrap();
    let outside = |name: &str| {
        format!("{}{}", bundle::OUTSIDE, &dir.path().join(name).display().to_string()[1..])
    };
    let (named, new, other) = (outside("named"), outside("new.log"), outside("other"));
    let took = folder.take(
        archive(&[
            (bundle::REMOVED, "gone\0sub\0sub/gone\0own\0"),
            ("in", "1"),
            ("own", "2"),
            ("a/b", "3"),
            (&named, "4"),
            (&new, "5"),
            (&other, "6"),
        ]),
        &no_more,
    );
    assert_eq!(took, Ok(()));
    for (name, due) in [("in", "1"), ("own", "own"), ("own.new", "2"), ("a/b", "3")] {
        assert_eq!(text(&home.join(name)), due, "{name}");
    }
    for (name, due) in [("named", "4"), ("new.log", "5"), ("other", "")] {
        assert_eq!(text(&dir.path().join(name)), due, "{name}");
    }
    assert!(!home.join("gone").exists() && !home.join("sub").exists());
}

#[test]
fn what_is_missing_is_named_and_nothing_is_removed_then() {
    let dir = tempfile::tempdir().unwrap();
    let folder = sent(dir.path());
    let home = dir.path().join("home");
    let took = folder.take(
        archive(&[
            (bundle::REMOVED, "gone\0"),
            (bundle::LEFT_OUT, "huge\n"),
            ("in/below", "1"),
            ("out", "2"),
        ]),
        &no_more,
    );
    let message = took.unwrap_err().message;
    assert!(message.contains("huge") && message.contains("in/below"), "{message}");
    assert_eq!((text(&home.join("out")), text(&home.join("gone"))), ("2".into(), "gone".into()));
    assert!(folder.take(b"plain".to_vec(), &no_more).is_ok());
    let cut = archive(&[("out", &"3".repeat(2000))])[..1000].to_vec();
    assert!(folder.take(cut, &no_more).is_err());
}

#[test]
fn paths_that_ranks_could_not_tell_apart_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let (home, file) = (dir.path().join("home"), dir.path().join("in"));
    let twin = home.join(file.strip_prefix("/").unwrap());
    fs::create_dir_all(twin.parent().unwrap()).unwrap();
    let words = [file.display().to_string()];
    fs::write(&file, "1").unwrap();
    assert_eq!(Folder::at(home.clone(), &words, &[]).unwrap().named, [file]);
    fs::write(&twin, "2").unwrap();
    assert!(Folder::at(home, &words, &[]).is_err());
}

#[test]
fn what_was_told_while_the_job_ran_is_no_stranger_at_its_end() {
    let dir = tempfile::tempdir().unwrap();
    let mut folder = sent(dir.path());
    let home = dir.path().join("home");
    assert!(folder.receive(&home.join("run.log"), b"1", Some(0o644)));
    assert!(folder.receive(&home.join("run.log"), b"12", Some(0o644)));
    fs::write(home.join("STOP"), "").unwrap();
    folder.gave(&home.join("STOP"), b"");
    fs::write(home.join("own"), "own").unwrap();
    assert!(!folder.receive(&home.join("own"), b"theirs", None));
    let mut output = bundle::MAGIC.to_vec();
    bundle::append(&mut output, "run.log", b"123");
    bundle::append(&mut output, "STOP", b"");
    bundle::append_with(&mut output, "plot.sh", b"#!", 0o755);
    bundle::append_link(&mut output, "latest", "run.log");
    bundle::append(&mut output, bundle::LEFT_OUT, b"huge\nnew/huge\nown\n");
    bundle::finish(&mut output);
    let fetch = |_: &Path, to: &Path| fs::write(to, "all").map_err(|e| CliError::file(to, &e));
    assert_eq!(folder.take(output, &fetch), Ok(()));
    for (name, due) in [
        ("run.log", "123"),
        ("latest", "123"),
        ("huge", "all"),
        ("new/huge", "all"),
        ("own", "own"),
        ("own.new", "all"),
    ] {
        assert_eq!(text(&home.join(name)), due, "{name}");
    }
    assert_eq!(home.join("plot.sh").metadata().unwrap().mode() & 0o100, 0o100);
    assert!(!home.join("STOP.new").exists() && !home.join("run.log.new").exists());
    folder.keep_what_came();
    assert!(folder.receive(&home.join("later"), b"1", None));
    folder.record_sync(&home.join("run.log"), b"123");
    assert_eq!(folder.take(Vec::new(), &no_more), Ok(()));
    assert!(home.join("run.log").exists() && !home.join("later").exists());
}
