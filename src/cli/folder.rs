//! The folder in which `faasm mpirun` was started: by which names the ranks find what is on this machine,
//! and where what they did to it belongs.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Component, Path, PathBuf};

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::bundle::{left_out, lost, opened};
use super::exit::{CliError, ExitCodes};
use super::out;
use crate::wire::bundle::{self, BundleMember};

/// The folder in which `faasm mpirun` was started.
#[derive(Debug)]
pub struct Folder {
    home: PathBuf,
    /// Whole paths outside that the command line names.
    named: Vec<PathBuf>,
    /// What went with the job, by whole paths.
    sent: BTreeMap<PathBuf, FileStamp>,
    /// What the ranks and this folder told each other last of files while the job ran: the hashes.
    exchanged: HashMap<PathBuf, u64>,
    /// Files and folders that are here only because the ranks had them while the job ran.
    came: BTreeSet<PathBuf>,
}

/// Tells whether a file is as it was.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileStamp {
    file: (u64, u64),
    state: (u64, i64, i64),
}

impl FileStamp {
    /// Whether it is of the same file, whatever that holds.
    pub fn is_of(&self, other: &Self) -> bool {
        self.file == other.file
    }
}

/// Of a file, or a folder.
pub fn stamp(of: &Metadata) -> FileStamp {
    let state = if of.is_dir() { (0, 0, 0) } else { (of.len(), of.mtime(), of.mtime_nsec()) };
    FileStamp { file: (of.dev(), of.ino()), state }
}

/// Brings a file of the job, named by its whole path, that the archive has no room for, to another path.
pub type FetchFile<'a> = &'a dyn Fn(&Path, &Path) -> Result<(), CliError>;

/// A path without `.` and `..`, as if there were no links: ranks know of none.
fn whole(home: &Path, path: &Path) -> PathBuf {
    let mut whole = home.to_path_buf();
    for part in path.components() {
        match part {
            Component::RootDir | Component::Prefix(_) => whole = PathBuf::from("/"),
            Component::CurDir => {}
            Component::ParentDir => drop(whole.pop()),
            Component::Normal(name) => whole.push(name),
        }
    }
    whole
}

impl Folder {
    /// The present one, for a program that is given these words and files.
    pub fn here(words: &[String], files: &[PathBuf]) -> Result<Self, CliError> {
        let failed = |error| CliError::local(format!("the working directory: {error}"));
        let real = std::env::current_dir().map_err(failed)?;
        // People and their scripts name it as the shell does.
        let shown = std::env::var_os("PWD").map(PathBuf::from).filter(|shown| {
            let same = shown.canonicalize().ok() == real.canonicalize().ok();
            shown.is_absolute() && same && whole(&real, shown) == *shown
        });
        Self::at(shown.unwrap_or(real), words, files)
    }

    fn at(home: PathBuf, words: &[String], files: &[PathBuf]) -> Result<Self, CliError> {
        let (sent, exchanged, came) = Default::default();
        let mut folder = Self { home, named: Vec::new(), sent, exchanged, came };
        let values = words.iter().filter_map(|word| word.split_once('=')).map(|(_, value)| value);
        let words = words.iter().map(String::as_str).chain(values).map(Path::new);
        for path in words.chain(files.iter().map(PathBuf::as_path)) {
            folder.name(path)?;
        }
        Ok(folder)
    }

    /// Notes a path that the command line names, if it is outside, and is one or may become one.
    fn name(&mut self, path: &Path) -> Result<(), CliError> {
        let whole = whole(&self.home, path);
        let may_be = match self.home.join(path).metadata() {
            Ok(about) => about.is_file() || about.is_dir(),
            Err(_) => whole.parent().is_some_and(Path::is_dir),
        };
        let is_around = whole.starts_with(&self.home) || self.home.starts_with(&whole);
        if !may_be || is_around || whole.as_os_str().len() > bundle::MAX_PATH {
            return Ok(());
        }
        let twin = self.home.join(whole.strip_prefix("/").unwrap_or(&whole));
        if path.is_absolute() && twin.exists() {
            let message = format!(
                "ranks cannot tell {} from {}: name it by a path that begins with ../",
                whole.display(),
                twin.display()
            );
            return Err(CliError::new(ExitCodes::Usage, message));
        }
        self.named.push(whole);
        Ok(())
    }

    /// What the ranks are told of it.
    pub fn about(&self) -> Vec<u8> {
        let all = std::iter::once(&self.home).chain(&self.named);
        let texts: Vec<_> = all.map(|path| path.to_string_lossy()).collect();
        bundle::with_nuls(texts.iter().map(AsRef::as_ref))
    }

    /// Whether no more files go with the job.
    pub fn is_full(&self) -> bool {
        self.sent.len() >= bundle::MAX_GIVEN
    }

    /// Where a link leads, for ranks; `None` if that is neither in this folder nor named.
    pub fn target(&self, link: &Path) -> Option<String> {
        let target = fs::read_link(link).ok()?;
        let leads = whole(&self.home, &link.parent()?.join(&target));
        let is_known = |top: &Path| leads.starts_with(top);
        let is_here = is_known(&self.home) || self.named.iter().any(|named| is_known(named));
        is_here.then(|| target.to_string_lossy().into_owned())
    }

    /// The name that a file has in the archive that goes with the job; `None` if it is there already.
    pub fn sends(&mut self, path: &Path, about: &Metadata) -> Result<Option<String>, CliError> {
        let whole = whole(&self.home, path);
        let name = match whole.strip_prefix(&self.home) {
            Ok(inside) => inside.to_string_lossy().into_owned(),
            Err(_) => {
                let outside = whole.strip_prefix("/").unwrap_or(&whole);
                format!("{}{}", bundle::OUTSIDE, outside.to_string_lossy())
            }
        };
        if name.len() >= bundle::MAX_PATH {
            let message = format!("{}: its path is too long for a rank", path.display());
            return Err(CliError::local(message));
        }
        if self.is_full() {
            let most = bundle::MAX_GIVEN;
            let message = format!("{}: more than {most} files go with the job", path.display());
            return Err(CliError::local(message));
        }
        match self.sent.insert(whole, stamp(about)) {
            None => Ok(Some(name)),
            Some(known) if known == stamp(about) => Ok(None),
            Some(_) => {
                let why = "another file has the same path for the ranks, or it changes now";
                Err(CliError::local(format!("{}: {why}", path.display())))
            }
        }
    }

    /// Does here what the ranks did: files that they wrote are where they belong, those that they removed
    /// are gone. What somebody else wrote meanwhile stays. An error names what is not here.
    /// `output` must say all that the ranks did; if it is empty, they left everything as it was.
    pub fn take(&self, output: Vec<u8>, fetch: FetchFile<'_>) -> Result<(), CliError> {
        let (mut removed, mut missing) = (Bytes::new(), Vec::new());
        let files = opened(output)?;
        let is_replaced = |path: &str| files.iter().any(|file| file.path.starts_with(path));
        for file in &files {
            match file.path.as_str() {
                bundle::LEFT_OUT => missing.extend(self.fetch(&file.content, fetch)),
                bundle::REMOVED => {
                    removed = file.content.clone();
                    let files =
                        bundle::texts(&removed).filter(|name| is_replaced(&format!("{name}/")));
                    files.for_each(|name| drop(self.remove(name)));
                }
                bundle::OUTPUT => {}
                _ => missing.extend(self.put(file).err()),
            }
        }
        if missing.is_empty() {
            let mut removed: Vec<_> = bundle::texts(&removed).collect();
            // What is in a folder goes before it.
            removed.sort_unstable_by(|a, b| b.cmp(a));
            missing.extend(removed.into_iter().filter_map(|name| self.remove(name).err()));
            self.remove_transient(&files);
        }
        match missing.is_empty() {
            true => Ok(()),
            false => Err(CliError::local(lost(&missing))),
        }
    }

    /// What came while the job ran stays, whatever the job left.
    pub fn keep_what_came(&mut self) {
        self.came.clear();
    }

    /// Removes what came while the job ran, and is not among what it left.
    fn remove_transient(&self, left: &[BundleMember]) {
        let mut gone = self.came.clone();
        let mut stays = |name: &str| {
            for path in self.whole(name).ancestors() {
                gone.remove(path);
            }
        };
        for file in left {
            match file.path.as_str() {
                bundle::LEFT_OUT => {
                    String::from_utf8_lossy(&file.content).lines().for_each(&mut stays);
                }
                name => stays(name),
            }
        }
        // What is in a folder goes before it. Nothing is lost if one of them stays.
        for path in gone.iter().rev().filter(|path| !self.is_behind_link(path)) {
            let _left = match self.is_as_exchanged(path) && !path.is_symlink() {
                true => fs::remove_file(path),
                false => fs::remove_dir(path),
            };
        }
    }

    /// Brings files that were left out, each by itself; what to say of those that did not come.
    fn fetch(&self, names: &[u8], fetch: FetchFile<'_>) -> Vec<String> {
        let come = |name: &&str| {
            let place = self.place(name).filter(|_| !name.starts_with("all of rank "));
            place.is_some_and(|path| {
                self.make_way(path.clone()).is_ok_and(|to| fetch(&path, &to).is_ok())
            })
        };
        let names = String::from_utf8_lossy(names);
        let lost: Vec<&str> = names.lines().filter(|name| !come(name)).collect();
        left_out(lost.join("\n").as_bytes())
    }

    /// The folder itself.
    pub fn home(&self) -> &Path {
        &self.home
    }

    /// Whether what ranks write at a whole path belongs there.
    pub fn takes(&self, path: &Path) -> bool {
        let text = path.to_string_lossy();
        path.starts_with(&self.home)
            || self.named.iter().any(|named| text.starts_with(&*named.to_string_lossy()))
            || path.ancestors().any(|path| self.sent.contains_key(path))
    }

    /// Takes what ranks wrote while they run; false if somebody else wrote there.
    pub fn receive(&mut self, path: &Path, content: &[u8], mode: Option<u32>) -> bool {
        let is_known = self.is_as_sent(path) || self.is_as_exchanged(path);
        if is_there(path) && !is_known || self.is_behind_link(path) {
            return false;
        }
        self.came.extend(path.ancestors().take_while(|path| !is_there(path)).map(Path::to_owned));
        if self.unlink(path).and_then(|()| write(path, content)).is_err() {
            return false;
        }
        mode.into_iter().for_each(|mode| drop(set_mode(path, mode)));
        self.exchanged(path, content);
        true
    }

    /// The ranks were sent what somebody wrote here while they run.
    pub fn gave(&mut self, path: &Path, content: &[u8]) {
        self.came.remove(path);
        self.exchanged(path, content);
    }

    /// The ranks and this folder have the same here.
    fn exchanged(&mut self, path: &Path, content: &[u8]) {
        self.exchanged.insert(path.to_owned(), xxh3_64(content));
        if let Ok(about) = path.metadata() {
            self.sent.insert(path.to_owned(), stamp(&about));
        }
    }

    fn is_as_exchanged(&self, path: &Path) -> bool {
        let known = self.exchanged.get(path);
        known.is_some_and(|known| fs::read(path).is_ok_and(|bytes| xxh3_64(&bytes) == *known))
    }

    /// The whole path of what the ranks call so.
    pub fn whole(&self, name: &str) -> PathBuf {
        match name.strip_prefix(bundle::OUTSIDE) {
            Some(outside) => Path::new("/").join(outside),
            None => self.home.join(name),
        }
    }

    /// Where what the ranks call so is on this machine; `None` when nobody named it.
    fn place(&self, name: &str) -> Option<PathBuf> {
        let path = self.whole(name);
        if !name.starts_with(bundle::OUTSIDE) {
            return Some(path);
        }
        let text = path.to_string_lossy();
        // Programs add endings to the names that they are given.
        let is_named = self.named.iter().any(|named| text.starts_with(&*named.to_string_lossy()));
        let was_sent = path.ancestors().any(|path| self.sent.contains_key(path));
        (is_named || was_sent).then_some(path)
    }

    fn is_as_sent(&self, path: &Path) -> bool {
        let is = |now: io::Result<Metadata>, sent| now.is_ok_and(|now| stamp(&now) == sent);
        let sent = self.sent.get(path);
        sent.is_some_and(|sent| is(path.symlink_metadata(), *sent) || self.leads(path))
    }

    /// Whether this is what the command line named, though it may be a link.
    fn leads(&self, path: &Path) -> bool {
        let now = path.metadata().map(|about| stamp(&about));
        self.sent.get(path).is_some_and(|sent| now.is_ok_and(|now| now == *sent))
    }

    /// Whether a link is on the way to a path, which could lead anywhere. Ranks made a folder there.
    fn is_behind_link(&self, path: &Path) -> bool {
        let above = path.ancestors().skip(1).take_while(|above| !self.home.starts_with(above));
        let mut own = above.filter(|above| {
            above.starts_with(&self.home) || self.named.iter().any(|named| above.starts_with(named))
        });
        own.any(|above| above.is_symlink() && !self.leads(above))
    }

    fn put(&self, file: &BundleMember) -> Result<(), String> {
        let Some(mut path) = self.place(&file.path) else { return Ok(()) };
        let failed = |error: io::Error, path: &Path| format!("{}: {error}", path.display());
        if file.path.ends_with('/') && !self.is_behind_link(&path) {
            return fs::create_dir_all(&path).map_err(|error| failed(error, &path));
        }
        if let Some(target) = file.target.as_ref().filter(|_| !self.is_behind_link(&path)) {
            return self.link(&path, target).map_err(|error| failed(error, &path));
        }
        let is_same = self.exchanged.get(&path) == Some(&xxh3_64(&file.content));
        if is_same && path.is_file() && !self.is_behind_link(&path) {
            set_mode(&path, file.mode).map_err(|error| failed(error, &path))?;
            return Ok(());
        }
        path = self.make_way(path)?;
        write(&path, &file.content)
            .and_then(|()| set_mode(&path, file.mode))
            .map_err(|error| failed(error, &path))
    }

    /// Where a file of the ranks can be written: where it belongs, or beside what somebody else has there.
    fn make_way(&self, mut path: PathBuf) -> Result<PathBuf, String> {
        if self.is_behind_link(&path) {
            return Err(format!("{}: a link is on the way there", path.display()));
        }
        if is_there(&path) && !self.is_as_sent(&path) && !self.is_as_exchanged(&path) {
            let new = |count: u32| {
                let count = if count == 0 { String::new() } else { count.to_string() };
                PathBuf::from(format!("{}.new{count}", path.display()))
            };
            let other = (0..).map(new).find(|path| !is_there(path)).unwrap_or_default();
            out::note(format_args!(
                "mpirun: the ranks did not have {}: theirs is {}",
                path.display(),
                other.display()
            ));
            path = other;
        }
        let above = path.parent().unwrap_or(Path::new("."));
        let made = self.unlink(&path).and_then(|()| fs::create_dir_all(above));
        made.map_err(|error| format!("{}: {error}", path.display()))?;
        Ok(path)
    }

    /// Removes a link in whose place ranks made a file; not one that the command line named.
    fn unlink(&self, path: &Path) -> io::Result<()> {
        if path.is_symlink() && !self.leads(path) { fs::remove_file(path) } else { Ok(()) }
    }

    /// Makes a symbolic link in place of another one, or of what came with the job.
    fn link(&self, path: &Path, target: &str) -> io::Result<()> {
        let before = path.symlink_metadata().ok();
        if before.is_some_and(|before| before.is_symlink() || self.is_as_sent(path)) {
            fs::remove_file(path)?;
        }
        fs::create_dir_all(path.parent().unwrap_or(Path::new(".")))?;
        std::os::unix::fs::symlink(target, path)
    }

    fn remove(&self, name: &str) -> Result<(), String> {
        let Some(path) = self.place(name) else { return Ok(()) };
        if self.is_behind_link(&path) {
            return Ok(());
        }
        let is_folder = path.is_dir() && !path.is_symlink();
        if is_folder && self.sent.keys().any(|sent| sent.starts_with(&path)) {
            // Somebody may have put something there.
            let _left = fs::remove_dir(&path);
        } else if !is_folder && self.is_as_sent(&path) {
            let failed = |error| format!("{}, which the ranks removed: {error}", path.display());
            fs::remove_file(&path).map_err(failed)?;
        }
        Ok(())
    }
}

/// Whether something has this name, be it a link that leads nowhere.
fn is_there(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

/// Lets the same run a file as before, and others as its mode says: a program may have made a script.
fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    let now = path.metadata()?.mode() & 0o777;
    // Ranks know of no umask; what matters is who may run it.
    let runs = if mode & 0o100 == 0 { now & !0o111 } else { now | (now & 0o444) >> 2 };
    match runs == now {
        true => Ok(()),
        false => fs::set_permissions(path, fs::Permissions::from_mode(runs)),
    }
}

/// Writes a file whole or not at all, so that a full disk takes nothing that was there.
pub fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    let above = path.parent().unwrap_or(Path::new("."));
    fs::create_dir_all(above)?;
    let before = path.symlink_metadata().ok();
    if before.as_ref().is_some_and(|before| !before.is_file()) {
        // Through a link, as the program itself would have.
        return fs::write(path, content);
    }
    let new = above.join(format!(".faasm-{}.new", std::process::id()));
    let written = fs::write(&new, content).and_then(|()| {
        if let Some(before) = before {
            fs::set_permissions(&new, before.permissions())?;
            // Only root may give files away, and only root needs to.
            let _is_same = chown(&new, Some(before.uid()), Some(before.gid()));
        }
        fs::rename(&new, path)
    });
    if let Err(error) = written {
        let _gone = fs::remove_file(&new);
        return match error.kind() {
            // A folder in which nothing can be made may have files that can be written.
            io::ErrorKind::PermissionDenied => fs::write(path, content),
            _ => Err(error),
        };
    }
    Ok(())
}

#[cfg(test)]
mod tests {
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

    /// A folder that was sent with `in`, `gone`, `sub/gone`, and `../named`.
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
            assert_eq!(sends(&mut folder), None, "it is sent once");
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
        assert_eq!(
            (text(&home.join("out")), text(&home.join("gone"))),
            ("2".into(), "gone".into())
        );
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
        folder.exchanged(&home.join("run.log"), b"123");
        assert_eq!(folder.take(Vec::new(), &no_more), Ok(()));
        assert!(home.join("run.log").exists() && !home.join("later").exists());
    }
}
