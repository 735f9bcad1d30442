//! The working directory of `faasm mpirun`: maps local paths to the names that ranks see, and
//! applies the ranks' changes to the local files.
//!
//! A local file is overwritten or removed only if it is unchanged since it was sent to the job. On
//! a conflict, the ranks' version is saved as `NAME.new`. Outside the working directory, only paths
//! that the command line mentions are written.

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

/// The directory in which `faasm mpirun` was started, and the files exchanged with its job.
#[derive(Debug)]
pub struct Folder {
    home: PathBuf,
    /// Absolute paths outside the directory that the command line mentions.
    named: Vec<PathBuf>,
    /// The files that the job has received, by absolute path.
    sent: BTreeMap<PathBuf, FileStamp>,
    /// Content hashes of the files that were last synchronised while the job ran.
    exchanged: HashMap<PathBuf, u64>,
    /// Files and directories that exist only because they were downloaded while the job ran.
    came: BTreeSet<PathBuf>,
}

/// A file's identity, size and modification time, for detecting changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileStamp {
    file: (u64, u64),
    state: (u64, i64, i64),
}

impl FileStamp {
    /// Whether both stamps are of the same inode, regardless of its contents.
    pub fn is_of(&self, other: &Self) -> bool {
        self.file == other.file
    }
}

/// A directory's stamp contains only its identity.
pub fn stamp(of: &Metadata) -> FileStamp {
    let state = if of.is_dir() { (0, 0, 0) } else { (of.len(), of.mtime(), of.mtime_nsec()) };
    FileStamp { file: (of.dev(), of.ino()), state }
}

/// Downloads a job file that did not fit in the bundle. Takes its absolute path in the job and the
/// local destination.
pub type FetchFile<'a> = &'a dyn Fn(&Path, &Path) -> Result<(), CliError>;

/// Resolves `path` against `root` lexically, as ranks do: removes `.` and `..` and ignores links.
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
    /// Uses the current directory, for a program with these arguments and input files.
    pub fn here(words: &[String], files: &[PathBuf]) -> Result<Self, CliError> {
        let failed =
            |error| CliError::local(format!("failed to get the working directory: {error}"));
        let real = std::env::current_dir().map_err(failed)?;
        // Prefer `$PWD`, because users and scripts refer to the directory as the shell does.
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

    /// Records a path from the command line if it is outside the directory, and exists or could be
    /// created.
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
                "ranks cannot distinguish {} from {}; use a relative path that starts with ../",
                whole.display(),
                twin.display()
            );
            return Err(CliError::new(ExitCodes::Usage, message));
        }
        self.named.push(whole);
        Ok(())
    }

    /// Encodes the directory and the external paths for the job.
    pub fn about(&self) -> Vec<u8> {
        let all = std::iter::once(&self.home).chain(&self.named);
        let texts: Vec<_> = all.map(|path| path.to_string_lossy()).collect();
        bundle::with_nuls(texts.iter().map(AsRef::as_ref))
    }

    /// Whether the job has reached its limit of input files.
    pub fn is_full(&self) -> bool {
        self.sent.len() >= bundle::MAX_GIVEN
    }

    /// Returns a link's target, or `None` if it is outside the directory and the external paths.
    pub fn target(&self, link: &Path) -> Option<String> {
        let target = fs::read_link(link).ok()?;
        let leads = whole(&self.home, &link.parent()?.join(&target));
        let is_known = |top: &Path| leads.starts_with(top);
        let is_here = is_known(&self.home) || self.named.iter().any(|named| is_known(named));
        is_here.then(|| target.to_string_lossy().into_owned())
    }

    /// Registers an input file and returns its name in the bundle, or `None` if it is already
    /// registered.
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
            let message = format!("{}: the path is too long for a rank", path.display());
            return Err(CliError::local(message));
        }
        if self.is_full() {
            let most = bundle::MAX_GIVEN;
            let message = format!("{}: a job can have at most {most} input files", path.display());
            return Err(CliError::local(message));
        }
        match self.sent.insert(whole, stamp(about)) {
            None => Ok(Some(name)),
            Some(known) if known == stamp(about) => Ok(None),
            Some(_) => {
                let why =
                    "the file is being modified, or another file has the same path in the job";
                Err(CliError::local(format!("{}: {why}", path.display())))
            }
        }
    }

    /// Applies the ranks' changes: writes the files that they wrote and removes those that they
    /// removed, but preserves concurrent local changes. An error lists the missing files.
    ///
    /// `output` must describe all of the ranks' changes; if it is empty, they changed nothing.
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
            // Remove the contents of a directory before the directory.
            removed.sort_unstable_by(|a, b| b.cmp(a));
            missing.extend(removed.into_iter().filter_map(|name| self.remove(name).err()));
            self.remove_transient(&files);
        }
        match missing.is_empty() {
            true => Ok(()),
            false => Err(CliError::local(lost(&missing))),
        }
    }

    /// Keeps the files that were downloaded while the job ran, even if its output lacks them.
    pub fn keep_what_came(&mut self) {
        self.came.clear();
    }

    /// Removes the files that were downloaded while the job ran but are not in its output.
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
        // Remove the contents of a directory before the directory. A failure loses no data.
        for path in gone.iter().rev().filter(|path| !self.is_behind_link(path)) {
            let _left = match self.is_as_exchanged(path) && !path.is_symlink() {
                true => fs::remove_file(path),
                false => fs::remove_dir(path),
            };
        }
    }

    /// Downloads the files that the bundle omitted. Returns a message for each one that failed.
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

    pub fn home(&self) -> &Path {
        &self.home
    }

    /// Whether a file that ranks write at this absolute path should be written locally.
    pub fn takes(&self, path: &Path) -> bool {
        let text = path.to_string_lossy();
        path.starts_with(&self.home)
            || self.named.iter().any(|named| text.starts_with(&*named.to_string_lossy()))
            || path.ancestors().any(|path| self.sent.contains_key(path))
    }

    /// Writes a file of the running job locally. Returns `false` on a conflict or a failure.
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
        self.record_sync(path, content);
        true
    }

    /// Records that a local change was uploaded to the running job.
    pub fn gave(&mut self, path: &Path, content: &[u8]) {
        self.came.remove(path);
        self.record_sync(path, content);
    }

    /// Records that the job and this machine have the same contents at `path`.
    fn record_sync(&mut self, path: &Path, content: &[u8]) {
        self.exchanged.insert(path.to_owned(), xxh3_64(content));
        if let Ok(about) = path.metadata() {
            self.sent.insert(path.to_owned(), stamp(&about));
        }
    }

    fn is_as_exchanged(&self, path: &Path) -> bool {
        let known = self.exchanged.get(path);
        known.is_some_and(|known| fs::read(path).is_ok_and(|bytes| xxh3_64(&bytes) == *known))
    }

    /// Returns the absolute path for a name in the bundle.
    pub fn whole(&self, name: &str) -> PathBuf {
        match name.strip_prefix(bundle::OUTSIDE) {
            Some(outside) => Path::new("/").join(outside),
            None => self.home.join(name),
        }
    }

    /// Returns the local path for a name in the bundle, or `None` if the job may not write there.
    fn place(&self, name: &str) -> Option<PathBuf> {
        let path = self.whole(name);
        if !name.starts_with(bundle::OUTSIDE) {
            return Some(path);
        }
        let text = path.to_string_lossy();
        // Match by prefix, because programs append suffixes to the names that they are given.
        let is_named = self.named.iter().any(|named| text.starts_with(&*named.to_string_lossy()));
        let was_sent = path.ancestors().any(|path| self.sent.contains_key(path));
        (is_named || was_sent).then_some(path)
    }

    fn is_as_sent(&self, path: &Path) -> bool {
        let is = |now: io::Result<Metadata>, sent| now.is_ok_and(|now| stamp(&now) == sent);
        let sent = self.sent.get(path);
        sent.is_some_and(|sent| is(path.symlink_metadata(), *sent) || self.leads(path))
    }

    /// Whether `path`, following links, is a file that was sent and is unchanged.
    fn leads(&self, path: &Path) -> bool {
        let now = path.metadata().map(|about| stamp(&about));
        self.sent.get(path).is_some_and(|sent| now.is_ok_and(|now| now == *sent))
    }

    /// Whether an ancestor of `path` is a link, which could lead anywhere, where the ranks created
    /// a directory.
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

    /// Returns the destination for an output file and creates its parent directories. It is `path`,
    /// or a sibling with the suffix `.new` if there is a conflicting local file.
    fn make_way(&self, mut path: PathBuf) -> Result<PathBuf, String> {
        if self.is_behind_link(&path) {
            return Err(format!("{}: a parent directory is a symbolic link", path.display()));
        }
        if is_there(&path) && !self.is_as_sent(&path) && !self.is_as_exchanged(&path) {
            let new = |count: u32| {
                let count = if count == 0 { String::new() } else { count.to_string() };
                PathBuf::from(format!("{}.new{count}", path.display()))
            };
            let other = (0..).map(new).find(|path| !is_there(path));
            let other = other.expect("an unused suffix should exist");
            out::note(format_args!(
                "mpirun: the job did not have the local version of {}; saved its version as {}",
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

    /// Removes a link that the ranks replaced with a file, unless the command line named the link.
    fn unlink(&self, path: &Path) -> io::Result<()> {
        if path.is_symlink() && !self.leads(path) { fs::remove_file(path) } else { Ok(()) }
    }

    /// Creates a symbolic link, replacing another link or an unchanged input file.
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
            // This fails if someone has added a file to the directory, which then stays.
            let _left = fs::remove_dir(&path);
        } else if !is_folder && self.is_as_sent(&path) {
            let failed = |error| {
                format!("failed to remove {}, which the job deleted: {error}", path.display())
            };
            fs::remove_file(&path).map_err(failed)?;
        }
        Ok(())
    }
}

/// Whether `path` exists, even as a dangling link.
fn is_there(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

/// Applies only the execute permission of `mode`, since a program may have generated a script.
fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    let now = path.metadata()?.mode() & 0o777;
    // Ranks have no umask, so grant execute permission to whoever may read the file.
    let runs = if mode & 0o100 == 0 { now & !0o111 } else { now | (now & 0o444) >> 2 };
    match runs == now {
        true => Ok(()),
        false => fs::set_permissions(path, fs::Permissions::from_mode(runs)),
    }
}

/// Replaces a file atomically where possible, so that a full disk does not destroy the old
/// contents.
pub fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    let above = path.parent().unwrap_or(Path::new("."));
    fs::create_dir_all(above)?;
    let before = path.symlink_metadata().ok();
    if before.as_ref().is_some_and(|before| !before.is_file()) {
        // Write through the link or device, as the program itself would.
        return fs::write(path, content);
    }
    let new = above.join(format!(".faasm-{}.new", std::process::id()));
    let written = fs::write(&new, content).and_then(|()| {
        if let Some(before) = before {
            fs::set_permissions(&new, before.permissions())?;
            // Only root may change the owner, and only root needs to.
            let _is_same = chown(&new, Some(before.uid()), Some(before.gid()));
        }
        fs::rename(&new, path)
    });
    if let Err(error) = written {
        let _gone = fs::remove_file(&new);
        return match error.kind() {
            // A read-only directory may still contain writable files.
            io::ErrorKind::PermissionDenied => fs::write(path, content),
            _ => Err(error),
        };
    }
    Ok(())
}

#[cfg(test)]
mod tests;
