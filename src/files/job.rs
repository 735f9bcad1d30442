//! The working directory of an MPI job: populates it from the job's input bundle, and collects the
//! changes that the ranks made. The tree mirrors the known part of the client's file system, so the
//! working directory has the same absolute path as on the client.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;

use super::change::{Inode, MAX_BESIDE, NewEntry, PutCondition, PutFile, ROOT, TreeChange, WANTED};
use super::error::FileError;
use super::file::FileKind;
use super::home::Home;
use super::late::{self, LateParts};
use super::mount::TreeMount;
use super::put::MAX_PUT;
use super::tree::{EntryKind, FileTree};
use crate::wire::bundle::{self, BundleMember, LateFile};
use crate::wire::late::LatePacks;

const AT_ONCE: usize = 1_000;
/// Files up to this size are stored inline, in a record that they share with other files.
const MAX_TOGETHER: usize = 64 << 10;
/// An upper bound on the bytes that the reference to one part takes in a record.
const PART_COST: usize = 64;
const FOLDER_MODE: u32 = 0o755;

#[derive(Clone)]
pub struct JobFolder {
    pub mount: Arc<TreeMount>,
    pub folder: Inode,
    /// `None` if the client sent no paths.
    pub home: Option<Home>,
}

/// The parsed input of a job.
pub struct JobInput {
    /// Files, directories and symbolic links, with their paths in the bundle.
    members: Vec<BundleMember>,
    /// Files that are uploaded when a rank reads them.
    late: Vec<LateFile>,
    /// Small lazy files are uploaded in packs.
    together: bool,
    pub home: Option<Home>,
    /// The client also wants removed paths and empty directories, and wants files even if there is
    /// a call output.
    pub tells_all: bool,
    /// Rank 0's stdin, which is also its call input.
    pub stdin: Bytes,
    /// The environment of all ranks, each as `NAME=value`.
    pub environment: Vec<String>,
}

/// The changes that the ranks of a job made to its files.
#[derive(Debug, Default)]
pub struct JobResults {
    /// The result bundle; empty if there is nothing to return.
    pub output: Bytes,
    /// The files that did not fit in the bundle.
    pub left_out: Vec<String>,
    /// The number of files and symbolic links that were written.
    pub written: usize,
}

/// The inode, content version and mode of every path in a tree at one point in time.
pub type TreeListing = BTreeMap<String, (Inode, u64, u32)>;

impl JobInput {
    /// Parses the input of a job, which is a bundle or else plain stdin.
    pub fn of(input: &Bytes) -> Result<Self, &'static str> {
        let mut read = Self {
            members: Vec::new(),
            late: Vec::new(),
            together: false,
            home: None,
            tells_all: false,
            stdin: input.clone(),
            environment: Vec::new(),
        };
        if !input.starts_with(bundle::MAGIC) {
            return Ok(read);
        }
        let members = bundle::members(input)?;
        read.stdin = Bytes::new();
        for member in members {
            match member.path.as_str() {
                bundle::STDIN => read.stdin = member.content,
                bundle::ENVIRONMENT => read.environment = bundle::environment(&member.content),
                bundle::HOME => read.home = read.home.or(Home::of(&member.content)),
                bundle::OUTPUT => read.tells_all = true,
                bundle::LATE => {
                    read.late = bundle::late_files(&member.content)
                        .ok_or("the list of lazily uploaded files is malformed")?;
                    read.together = read.late.pop_if(|last| *last == bundle::together()).is_some();
                }
                _ => read.members.push(member),
            }
        }
        if read.members.len() + read.late.len() > bundle::MAX_GIVEN {
            return Err("the bundle has too many files");
        }
        Ok(read)
    }

    /// Whether the job has neither files nor client paths.
    pub fn is_plain(&self) -> bool {
        self.is_empty() && self.home.is_none()
    }

    /// Whether the job has no files.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty() && self.late.is_empty()
    }

    /// Writes the input to an empty tree that is not in use yet.
    pub async fn put(&self, mount: Arc<TreeMount>) -> Result<JobFolder, FileError> {
        mount.refresh().await?;
        let mut filler = TreeFiller::new(&mount);
        let home = self.home.as_ref().map_or_else(String::new, Home::path);
        let folder = filler.folder(&home);
        if self.home.is_some() || mount.is_private() {
            filler.folder("/tmp");
        }
        for above in self.home.iter().flat_map(Home::around) {
            filler.folder(above);
        }
        let place = |path: &str| match path.strip_prefix(bundle::OUTSIDE) {
            Some(outside) => format!("/{outside}"),
            None => format!("{home}/{path}"),
        };
        for member in &self.members {
            let path = place(&member.path);
            match path.strip_suffix('/') {
                Some(path) => drop(filler.folder(path)),
                None => filler.file(&path, member),
            }
            if filler.is_full() {
                filler.send().await?;
            }
        }
        // A private tree has all its data in memory from the start.
        if !self.late.is_empty() && !mount.is_private() {
            filler.folder(&format!("/{WANTED}"));
            let mut packs = LatePacks::default();
            for (number, file) in (0..).zip(&self.late) {
                let pack = packs.next(&file.path, file.size).filter(|_| self.together);
                let parts = match pack {
                    Some(pack) => late::part_of_pack(pack, file.size),
                    None => late::parts(number, file.size),
                };
                filler.late(&place(&file.path), parts, file);
                if filler.is_full() {
                    filler.send().await?;
                }
            }
        }
        if !filler.is_empty() {
            filler.changes.push(TreeChange::Filled);
            filler.expected.push(None);
        }
        filler.send().await?;
        Ok(JobFolder { mount, folder, home: self.home.clone() })
    }
}

/// Populates a tree with few records. It is the only writer, so it can predict the inode of each
/// entry instead of waiting for the result.
struct TreeFiller<'a> {
    mount: &'a Arc<TreeMount>,
    /// The inodes of the committed and pending entries, by absolute path.
    made: HashMap<String, Inode>,
    next: Inode,
    changes: Vec<TreeChange>,
    /// For each pending change that creates an entry, the predicted inode.
    expected: Vec<Option<Inode>>,
    beside: Vec<Bytes>,
    size: usize,
    /// Files whose data is written separately, after the record.
    later: Vec<(Inode, Bytes)>,
}

impl<'a> TreeFiller<'a> {
    fn new(mount: &'a Arc<TreeMount>) -> Self {
        let next = mount.look(FileTree::next_number);
        let made = HashMap::from([(String::new(), ROOT)]);
        let (changes, expected, beside, later) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        Self { mount, made, next, changes, expected, beside, size: 0, later }
    }

    fn make(&mut self, path: &str, what: NewEntry, mode: u32) -> Inode {
        let (above, name) = path.rsplit_once('/').unwrap_or(("", path));
        let folder = self.folder(above);
        let number = self.next;
        self.next += 1;
        let make = TreeChange::Make { folder, name: name.to_owned(), what, mode };
        self.size += make.cost();
        self.changes.push(make);
        self.expected.push(Some(number));
        self.made.insert(path.to_owned(), number);
        number
    }

    /// The inode of a directory, which is created if necessary.
    fn folder(&mut self, path: &str) -> Inode {
        match self.made.get(path) {
            Some(number) => *number,
            None => self.make(path, NewEntry::Folder, FOLDER_MODE),
        }
    }

    /// Creates a file or symbolic link. If a bundle has a path twice, the first one wins.
    fn file(&mut self, path: &str, member: &BundleMember) {
        if self.made.contains_key(path) {
            return;
        }
        let what = member.target.clone().map_or(NewEntry::File, NewEntry::Link);
        let (file, content) = (self.make(path, what, member.mode), &member.content);
        if member.target.is_some() || content.is_empty() {
            return;
        }
        if self.mount.is_private() || content.len() > MAX_TOGETHER {
            self.later.push((file, content.clone()));
            return;
        }
        self.changes.push(TreeChange::Append { file, len: content.len() as u64 });
        self.expected.push(None);
        self.size += content.len();
        self.beside.push(content.clone());
    }

    /// Creates a file whose data is uploaded lazily.
    fn late(&mut self, path: &str, parts: LateParts, file: &LateFile) {
        if self.made.contains_key(path) || file.size > MAX_PUT {
            return;
        }
        let (above, name) = path.rsplit_once('/').unwrap_or(("", path));
        let folder = self.folder(above);
        self.size += name.len() + parts.len() * PART_COST;
        let (mode, modified, only) = (Some(file.mode), None, PutCondition::Missing);
        let put = PutFile { folder, name: name.to_owned(), mode, modified, only, parts };
        self.changes.push(TreeChange::Put(Box::new(put)));
        self.expected.push(Some(self.next));
        self.made.insert(path.to_owned(), self.next);
        self.next += 1;
    }

    fn is_empty(&self) -> bool {
        self.made.len() == 1
    }

    fn is_full(&self) -> bool {
        self.changes.len() >= AT_ONCE || self.size > MAX_BESIDE - 2 * MAX_TOGETHER
    }

    async fn send(&mut self) -> Result<(), FileError> {
        let (changes, beside) =
            (std::mem::take(&mut self.changes), std::mem::take(&mut self.beside));
        let expected = std::mem::take(&mut self.expected);
        debug_assert_eq!(changes.len(), expected.len(), "every change has an expected result");
        self.size = 0;
        if !changes.is_empty() {
            let made = self.mount.change(changes, beside, None).await?;
            for (made, expected) in made.into_iter().zip(expected) {
                if expected.is_some_and(|expected| made != Ok(expected)) {
                    return Err(made.err().unwrap_or(FileError::Exists));
                }
                made?;
            }
        }
        for (file, content) in std::mem::take(&mut self.later) {
            if self.mount.is_private() {
                self.mount.give(file, content);
                continue;
            }
            let copy = self.mount.file(file)?;
            self.mount.write_file(&copy, 0, &content).await?;
            self.mount.send_file(&copy).await?;
        }
        Ok(())
    }
}

impl JobFolder {
    /// Opens the working directory in a populated tree, for a rank. Reads the log only if there is
    /// a path to resolve.
    pub async fn open(mount: Arc<TreeMount>, home: Option<Home>) -> Result<Self, FileError> {
        let Some(path) = home.as_ref().map(Home::path) else { return Ok(Self::alone(mount)) };
        mount.refresh().await?;
        let find = |tree: &FileTree| tree.find((ROOT, ROOT), &format!("{path}/"), true)?.there();
        Ok(Self { folder: mount.look(find)?, mount, home })
    }

    /// Uses the root of a tree as the working directory.
    pub fn alone(mount: Arc<TreeMount>) -> Self {
        Self { mount, folder: ROOT, home: None }
    }

    /// Lists the whole tree, with paths as they appear in bundles.
    pub fn list(&self) -> TreeListing {
        let home = self.home.as_ref().map_or_else(String::new, Home::path);
        let mut found = TreeListing::new();
        let mut folders = vec![(ROOT, String::new())];
        self.mount.look(|tree| {
            while let Some((folder, path)) = folders.pop() {
                let Ok(names) = tree.folder(folder) else { continue };
                for (_, name, number) in names.after(0) {
                    let Ok(entry) = tree.entry(number) else { continue };
                    if folder == ROOT && &**name == WANTED {
                        continue;
                    }
                    let path = format!("{path}/{name}");
                    if let EntryKind::Folder(_) = entry.kind {
                        folders.push((number, path.clone()));
                    }
                    let within = path.strip_prefix(&home).and_then(|rest| rest.strip_prefix('/'));
                    let name = match within {
                        Some(within) => within.to_owned(),
                        None => format!("{}{}", bundle::OUTSIDE, path.trim_start_matches('/')),
                    };
                    found.insert(name, (number, entry.facts.version, entry.facts.mode));
                }
            }
        });
        found
    }

    /// Collects the changes since `initial` in a bundle of at most `max_size` bytes. If a rank has
    /// set a call output, the bundle includes it when the client wants full results; otherwise that
    /// output is returned alone.
    pub async fn results(
        &self,
        given: &TreeListing,
        (output, tells_all): (Bytes, bool),
        most: u64,
    ) -> Result<JobResults, FileError> {
        let now = self.list();
        let is_new = |path: &String, entry: &(Inode, u64, u32)| {
            given.get(path) != Some(entry) || self.was_written(entry.0)
        };
        let changed: Vec<(&String, Inode)> = now
            .iter()
            .filter(|(path, entry)| is_new(path, entry))
            .map(|(path, entry)| (path, entry.0))
            .collect();
        let is_file =
            |number: Inode| self.mount.about(number).is_ok_and(|it| it.kind != FileKind::Folder);
        let written = changed.iter().filter(|(_, number)| is_file(*number)).count();
        if !output.is_empty() && !tells_all {
            return Ok(JobResults { output, left_out: Vec::new(), written });
        }
        let mut archive = bundle::MAGIC.to_vec();
        if !output.is_empty() {
            bundle::append(&mut archive, bundle::OUTPUT, &output);
        }
        let removed: Vec<&str> =
            given.keys().filter(|path| !now.contains_key(*path)).map(String::as_str).collect();
        if tells_all && !removed.is_empty() {
            let removed = bundle::with_nuls(removed);
            bundle::append(&mut archive, bundle::REMOVED, &removed);
        }
        let mut left_out = Vec::new();
        for (path, number) in changed {
            if !self.add(&mut archive, (path, number), (tells_all, most)).await? {
                left_out.push(path.clone());
            }
        }
        if !left_out.is_empty() {
            bundle::append(
                &mut archive,
                bundle::LEFT_OUT,
                &bundle::left_out(&left_out, bundle::left_out_room(most)),
            );
        }
        if archive.len() == bundle::MAGIC.len() {
            return Ok(JobResults::default());
        }
        bundle::finish(&mut archive);
        Ok(JobResults { output: archive.into(), left_out, written })
    }

    /// In a private tree, only the cache records writes.
    fn was_written(&self, file: Inode) -> bool {
        self.mount.is_private()
            && self.mount.file(file).is_ok_and(|copy| copy.bytes.lock().was_written())
    }

    /// Adds an entry to the bundle, or returns false if it does not fit. Directories are implied by
    /// their contents, and empty ones are added only for full results.
    async fn add(
        &self,
        archive: &mut Vec<u8>,
        (path, number): (&str, Inode),
        (tells_all, most): (bool, u64),
    ) -> Result<bool, FileError> {
        let about = self.mount.about(number)?;
        match about.kind {
            FileKind::Folder => {
                let is_empty = |tree: &FileTree| tree.folder(number).is_ok_and(|it| it.is_empty());
                if tells_all && self.mount.look(is_empty) {
                    bundle::append(archive, &format!("{path}/"), b"");
                }
            }
            FileKind::Link => {
                let target = self.mount.look(|tree| match &tree.entry(number)?.kind {
                    EntryKind::Link(target) => Ok(target.to_string()),
                    _ => Err(FileError::Missing),
                })?;
                bundle::append_link(archive, path, &target);
            }
            FileKind::File => {
                let size =
                    archive.len() as u64 + about.size + bundle::COST + bundle::left_out_room(most);
                if size > most || path.len() > bundle::MAX_PATH {
                    return Ok(false);
                }
                let mut bytes = vec![0; usize::try_from(about.size).unwrap_or(usize::MAX)];
                let count = self.mount.read_file(&self.mount.file(number)?, 0, &mut bytes).await?;
                bytes.truncate(count);
                bundle::append_with(archive, path, &bytes, about.facts.mode);
            }
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::ByteBudget;

    fn input(home: &[&str], files: &[(&str, &[u8])]) -> JobInput {
        let mut input = bundle::MAGIC.to_vec();
        if !home.is_empty() {
            bundle::append(&mut input, bundle::HOME, &bundle::with_nuls(home.iter().copied()));
            bundle::append(&mut input, bundle::OUTPUT, b"");
        }
        files.iter().for_each(|(path, bytes)| bundle::append(&mut input, path, bytes));
        bundle::append(&mut input, bundle::STDIN, b"typed");
        bundle::finish(&mut input);
        JobInput::of(&input.into()).unwrap()
    }

    async fn put(input: &JobInput) -> (JobFolder, TreeListing) {
        let folder = input.put(TreeMount::in_memory(ByteBudget::new(1 << 20))).await.unwrap();
        let given = folder.list();
        (folder, given)
    }

    async fn write(folder: &JobFolder, path: &str, text: &[u8]) {
        let JobFolder { mount, folder, .. } = folder;
        let found = mount.look(|tree| tree.find((ROOT, *folder), path, true)).unwrap();
        let file = match found.entry {
            Some(file) => file,
            None => {
                let (folder, name, what) = (found.folder, found.name, NewEntry::File);
                let make = TreeChange::Make { folder, name, what, mode: 0o755 };
                mount.change_one(make).await.unwrap()
            }
        };
        let copy = mount.file(file).unwrap();
        mount.resize_file(&copy, 0).await.unwrap();
        mount.write_file(&copy, 0, text).await.unwrap();
    }

    #[tokio::test]
    async fn what_ranks_did_comes_back_and_nothing_else() {
        let files: &[(&str, &[u8])] = &[
            ("in/a", b"given"),
            ("STOP", b""),
            ("params.txt", b"given"),
            (".faasm/outside/home/u/params.txt", b"above"),
        ];
        let input = input(&["/home/u/run", "/home/u/result"], files);
        let (folder, given) = put(&input).await;
        assert_eq!((&input.stdin[..], folder.mount.is_private()), (&b"typed"[..], true));
        let most = 1 << 20;
        let none = folder.results(&given, (Bytes::new(), true), most).await.unwrap();
        assert!(none.output.is_empty());
        write(&folder, "../result", b"42").await;
        write(&folder, "in/a", b"other").await;
        let change =
            TreeChange::Remove { folder: folder.folder, name: "STOP".into(), is_folder: false };
        folder.mount.change_one(change).await.unwrap();
        let output = (Bytes::from_static(b"own"), true);
        let back = folder.results(&given, output, most).await.unwrap();
        let found = bundle::members(&back.output).unwrap();
        let found: Vec<_> =
            found.iter().map(|m| (m.path.as_str(), &m.content[..], m.mode)).collect();
        let due: [(&str, &[u8], u32); 4] = [
            (bundle::OUTPUT, b"own", 0o644),
            (bundle::REMOVED, b"STOP\0", 0o644),
            (".faasm/outside/home/u/result", b"42", 0o755),
            ("in/a", b"other", 0o644),
        ];
        assert_eq!(found, due);
        let little = folder.results(&given, (Bytes::new(), false), 100).await.unwrap();
        assert_eq!(bundle::files(&little.output).unwrap()[0].0, bundle::LEFT_OUT);
        assert_eq!((little.left_out.len(), little.written), (2, 2));
        let own = (Bytes::from_static(b"own"), false);
        let alone = folder.results(&given, own, most).await.unwrap();
        assert_eq!((&alone.output[..], alone.written), (&b"own"[..], 2), "they are counted, too");
    }
}
