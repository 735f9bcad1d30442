//! The working directory of an MPI job: populates it from the job's input bundle, and collects the
//! changes that the ranks made. The tree mirrors the known part of the client's file system, so the
//! working directory has the same absolute path as on the client.
//!
//! | File | Responsibility |
//! |---|---|
//! | `checkpoint` | Rolling the files back to a checkpoint |
//! | `client_paths` | The client's paths, as ranks see them |
//! | `lazy` | Lazy upload of input files |

pub(crate) mod checkpoint;
pub(crate) mod client_paths;
mod lazy;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use faasm_wire::jobs::bundle::{self, BundleMember, LazyBundleFile};
use faasm_wire::jobs::lazy_upload::LazyFilePacker;

use crate::change::{
    Inode, LAZY_REQUEST_DIR, MAX_INLINE_DATA, NewEntry, PutCondition, PutFile, ROOT, TreeChange,
};
use crate::error::FileError;
use crate::metadata::FileKind;
use crate::mount::TreeMount;
use crate::transfer::put::MAX_PUT_SIZE;
use crate::tree::{EntryKind, FileTree};
use client_paths::ClientPaths;
use lazy::LazyFileParts;

const MAX_BATCH_CHANGES: usize = 1_000;
/// Files up to this size are stored inline, in a record that they share with other files.
const MAX_INLINE_FILE: usize = 64 << 10;
/// An upper bound on the bytes that the reference to one part takes in a record.
const PART_COST: usize = 64;
const DIRECTORY_MODE: u32 = 0o755;

#[derive(Clone)]
pub struct JobDirectory {
    pub mount: Arc<TreeMount>,
    pub working_dir: Inode,
    /// `None` if the client sent no paths.
    pub client_paths: Option<ClientPaths>,
}

/// The parsed input of a job.
#[derive(Default)]
pub struct JobInput {
    /// Files, directories and symbolic links, with their paths in the bundle.
    members: Vec<BundleMember>,
    /// Files that are uploaded when a rank reads them.
    lazy_files: Vec<LazyBundleFile>,
    /// Small lazy files are uploaded in packs.
    packs_small_files: bool,
    pub client_paths: Option<ClientPaths>,
    /// The client also wants removed paths, empty directories, and files despite a call output.
    pub wants_full_results: bool,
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
    pub omitted: Vec<String>,
    /// The number of files and symbolic links that were written.
    pub written: usize,
}

/// The inode, content version and mode of every path in a tree at one point in time.
pub type TreeListing = BTreeMap<String, (Inode, u64, u32)>;

impl JobInput {
    /// Parses the input of a job, which is a bundle or else plain stdin.
    pub fn parse(input: &Bytes) -> Result<Self, &'static str> {
        if !input.starts_with(bundle::MAGIC) {
            return Ok(Self { stdin: input.clone(), ..Self::default() });
        }
        let mut parsed = Self::default();
        for member in bundle::members(input)? {
            let content = &member.content;
            match member.path.as_str() {
                bundle::STDIN => parsed.stdin = content.clone(),
                bundle::ENVIRONMENT => parsed.environment = bundle::decode_environment(content),
                bundle::WORKING_DIRECTORY => {
                    parsed.client_paths = parsed.client_paths.or(ClientPaths::parse(content))
                }
                bundle::OUTPUT => parsed.wants_full_results = true,
                bundle::LAZY_FILES => {
                    parsed.lazy_files = bundle::decode_lazy_files(content)
                        .ok_or("the list of lazily uploaded files is malformed")?;
                    let marker = parsed.lazy_files.pop_if(|last| *last == bundle::packing_marker());
                    parsed.packs_small_files = marker.is_some();
                }
                _ => parsed.members.push(member),
            }
        }
        if parsed.members.len() + parsed.lazy_files.len() > bundle::MAX_INPUT_FILES {
            return Err("the bundle has too many files");
        }
        Ok(parsed)
    }

    /// Whether the job has neither files nor client paths.
    pub fn is_plain(&self) -> bool {
        self.is_empty() && self.client_paths.is_none()
    }

    /// Whether the job has no files.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty() && self.lazy_files.is_empty()
    }

    /// Writes the input to an empty tree that is not in use yet.
    pub async fn populate(&self, mount: Arc<TreeMount>) -> Result<JobDirectory, FileError> {
        mount.refresh().await?;
        let mut populator = TreePopulator::new(&mount);
        let working_dir = self.client_paths.as_ref().map_or_else(String::new, ClientPaths::path);
        let directory = populator.ensure_directory(&working_dir);
        if self.client_paths.is_some() || mount.is_private() {
            populator.ensure_directory("/tmp");
        }
        for parent in self.client_paths.iter().flat_map(ClientPaths::named_parents) {
            populator.ensure_directory(parent);
        }
        let tree_path = |path: &str| match path.strip_prefix(bundle::OUTSIDE_PREFIX) {
            Some(outside) => format!("/{outside}"),
            None => format!("{working_dir}/{path}"),
        };
        for member in &self.members {
            let path = tree_path(&member.path);
            match path.strip_suffix('/') {
                Some(path) => drop(populator.ensure_directory(path)),
                None => populator.add_file(&path, member),
            }
            if populator.is_full() {
                populator.commit().await?;
            }
        }
        // A private tree has all its data in memory from the start.
        if !self.lazy_files.is_empty() && !mount.is_private() {
            populator.ensure_directory(&format!("/{LAZY_REQUEST_DIR}"));
            let mut packs = LazyFilePacker::default();
            for (number, file) in (0..).zip(&self.lazy_files) {
                let pack = packs.assign(&file.path, file.size).filter(|_| self.packs_small_files);
                let parts = match pack {
                    Some(pack) => lazy::part_of_pack(pack, file.size),
                    None => lazy::parts(number, file.size),
                };
                populator.add_lazy_file(&tree_path(&file.path), parts, file);
                if populator.is_full() {
                    populator.commit().await?;
                }
            }
        }
        if !populator.is_empty() {
            populator.changes.push(TreeChange::Populated);
            populator.expected.push(None);
        }
        populator.commit().await?;
        Ok(JobDirectory { mount, working_dir: directory, client_paths: self.client_paths.clone() })
    }
}

/// Populates a tree with few records. It is the only writer, so it can predict the inode of each
/// entry instead of waiting for the result.
struct TreePopulator<'a> {
    mount: &'a Arc<TreeMount>,
    /// The inodes of the committed and pending entries, by absolute path.
    inodes: HashMap<String, Inode>,
    next_inode: Inode,
    changes: Vec<TreeChange>,
    /// For each pending change that creates an entry, the predicted inode.
    expected: Vec<Option<Inode>>,
    inline_data: Vec<Bytes>,
    size: usize,
    /// Files whose data is written separately, after the record.
    deferred: Vec<(Inode, Bytes)>,
}

impl<'a> TreePopulator<'a> {
    fn new(mount: &'a Arc<TreeMount>) -> Self {
        let next_inode = mount.with_tree(FileTree::next_inode);
        let inodes = HashMap::from([(String::new(), ROOT)]);
        let (changes, expected, inline_data, deferred) = Default::default();
        Self { mount, inodes, next_inode, changes, expected, inline_data, size: 0, deferred }
    }

    fn create(&mut self, path: &str, kind: NewEntry, mode: u32) -> Inode {
        let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
        let directory = self.ensure_directory(parent);
        let inode = self.next_inode;
        self.next_inode += 1;
        let change = TreeChange::Create { directory, name: name.to_owned(), kind, mode };
        self.size += change.cost();
        self.changes.push(change);
        self.expected.push(Some(inode));
        self.inodes.insert(path.to_owned(), inode);
        inode
    }

    /// The inode of a directory, which is created if necessary.
    fn ensure_directory(&mut self, path: &str) -> Inode {
        match self.inodes.get(path) {
            Some(inode) => *inode,
            None => self.create(path, NewEntry::Directory, DIRECTORY_MODE),
        }
    }

    /// Creates a file or symbolic link. If a bundle has a path twice, the first one wins.
    fn add_file(&mut self, path: &str, member: &BundleMember) {
        if self.inodes.contains_key(path) {
            return;
        }
        let kind = member.target.clone().map_or(NewEntry::File, NewEntry::Link);
        let (file, content) = (self.create(path, kind, member.mode), &member.content);
        if member.target.is_some() || content.is_empty() {
            return;
        }
        if self.mount.is_private() || content.len() > MAX_INLINE_FILE {
            self.deferred.push((file, content.clone()));
            return;
        }
        self.changes.push(TreeChange::Append { file, len: content.len() as u64 });
        self.expected.push(None);
        self.size += content.len();
        self.inline_data.push(content.clone());
    }

    /// Creates a file whose data is uploaded lazily.
    fn add_lazy_file(&mut self, path: &str, parts: LazyFileParts, file: &LazyBundleFile) {
        if self.inodes.contains_key(path) || file.size > MAX_PUT_SIZE {
            return;
        }
        let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
        let directory = self.ensure_directory(parent);
        self.size += name.len() + parts.len() * PART_COST;
        let (mode, modified, condition) = (Some(file.mode), None, PutCondition::Absent);
        let put = PutFile { directory, name: name.to_owned(), mode, modified, condition, parts };
        self.changes.push(TreeChange::Put(Box::new(put)));
        self.expected.push(Some(self.next_inode));
        self.inodes.insert(path.to_owned(), self.next_inode);
        self.next_inode += 1;
    }

    fn is_empty(&self) -> bool {
        self.inodes.len() == 1
    }

    fn is_full(&self) -> bool {
        self.changes.len() >= MAX_BATCH_CHANGES || self.size > MAX_INLINE_DATA - 2 * MAX_INLINE_FILE
    }

    async fn commit(&mut self) -> Result<(), FileError> {
        let (changes, inline_data) =
            (std::mem::take(&mut self.changes), std::mem::take(&mut self.inline_data));
        let expected = std::mem::take(&mut self.expected);
        debug_assert_eq!(changes.len(), expected.len(), "every change has an expected result");
        self.size = 0;
        if !changes.is_empty() {
            let result = self.mount.commit_changes(changes, inline_data, None).await?;
            for (result, expected) in result.into_iter().zip(expected) {
                if expected.is_some_and(|expected| result != Ok(expected)) {
                    return Err(result.err().unwrap_or(FileError::Exists));
                }
                result?;
            }
        }
        for (file, content) in std::mem::take(&mut self.deferred) {
            if self.mount.is_private() {
                self.mount.set_initial_content(file, content);
                continue;
            }
            let cached = self.mount.open_file(file)?;
            self.mount.write_file(&cached, 0, &content).await?;
            self.mount.flush_file(&cached).await?;
        }
        Ok(())
    }
}

impl JobDirectory {
    /// Opens the working directory for a rank. Reads the log only if there is a path to resolve.
    pub async fn open(
        mount: Arc<TreeMount>,
        client_paths: Option<ClientPaths>,
    ) -> Result<Self, FileError> {
        let Some(path) = client_paths.as_ref().map(ClientPaths::path) else {
            return Ok(Self::at_root(mount));
        };
        mount.refresh().await?;
        let find =
            |tree: &FileTree| tree.resolve((ROOT, ROOT), &format!("{path}/"), true)?.existing();
        Ok(Self { working_dir: mount.with_tree(find)?, mount, client_paths })
    }

    /// Uses the root of a tree as the working directory.
    pub fn at_root(mount: Arc<TreeMount>) -> Self {
        Self { mount, working_dir: ROOT, client_paths: None }
    }

    /// Lists the whole tree, with paths as they appear in bundles.
    pub fn list(&self) -> TreeListing {
        let working_dir = self.client_paths.as_ref().map_or_else(String::new, ClientPaths::path);
        let mut found = TreeListing::new();
        let mut directories = vec![(ROOT, String::new())];
        self.mount.with_tree(|tree| {
            while let Some((directory, path)) = directories.pop() {
                let Ok(names) = tree.directory(directory) else { continue };
                for (_, name, inode) in names.after(0) {
                    let Ok(entry) = tree.entry(inode) else { continue };
                    if directory == ROOT && &**name == LAZY_REQUEST_DIR {
                        continue;
                    }
                    let path = format!("{path}/{name}");
                    if let EntryKind::Directory(_) = entry.kind {
                        directories.push((inode, path.clone()));
                    }
                    let relative =
                        path.strip_prefix(&working_dir).and_then(|rest| rest.strip_prefix('/'));
                    let name = match relative {
                        Some(relative) => relative.to_owned(),
                        None => [bundle::OUTSIDE_PREFIX, path.trim_start_matches('/')].concat(),
                    };
                    found.insert(name, (inode, entry.attributes.version, entry.attributes.mode));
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
        initial: &TreeListing,
        (output, wants_full_results): (Bytes, bool),
        max_size: u64,
    ) -> Result<JobResults, FileError> {
        let current = self.list();
        let is_new = |path: &String, entry: &(Inode, u64, u32)| {
            initial.get(path) != Some(entry) || self.was_written(entry.0)
        };
        let changed = current.iter().filter(|(path, entry)| is_new(path, entry));
        let changed: Vec<(&String, Inode)> = changed.map(|(path, entry)| (path, entry.0)).collect();
        let is_file = |inode: Inode| {
            self.mount.metadata(inode).is_ok_and(|it| it.kind != FileKind::Directory)
        };
        let written = changed.iter().filter(|(_, inode)| is_file(*inode)).count();
        if !output.is_empty() && !wants_full_results {
            return Ok(JobResults { output, omitted: Vec::new(), written });
        }
        let mut archive = bundle::MAGIC.to_vec();
        if !output.is_empty() {
            bundle::append(&mut archive, bundle::OUTPUT, &output);
        }
        let removed = initial.keys().filter(|path| !current.contains_key(*path));
        let removed: Vec<&str> = removed.map(String::as_str).collect();
        if wants_full_results && !removed.is_empty() {
            let removed = bundle::encode_strings(removed);
            bundle::append(&mut archive, bundle::REMOVED, &removed);
        }
        let (mut omitted, options) = (Vec::new(), (wants_full_results, max_size));
        for (path, inode) in changed {
            if !self.add_to_bundle(&mut archive, (path, inode), options).await? {
                omitted.push(path.clone());
            }
        }
        if !omitted.is_empty() {
            let list = bundle::encode_omitted(&omitted, bundle::omitted_capacity(max_size));
            bundle::append(&mut archive, bundle::OMITTED, &list);
        }
        if archive.len() == bundle::MAGIC.len() {
            return Ok(JobResults::default());
        }
        bundle::finish(&mut archive);
        Ok(JobResults { output: archive.into(), omitted, written })
    }

    /// In a private tree, only the cache records writes.
    fn was_written(&self, file: Inode) -> bool {
        self.mount.is_private()
            && self.mount.open_file(file).is_ok_and(|cached| cached.cache.lock().was_written())
    }

    /// Adds an entry to the bundle, or returns false if it does not fit. Directories are implied by
    /// their contents, and empty ones are added only for full results.
    async fn add_to_bundle(
        &self,
        archive: &mut Vec<u8>,
        (path, inode): (&str, Inode),
        (wants_full_results, max_size): (bool, u64),
    ) -> Result<bool, FileError> {
        let metadata = self.mount.metadata(inode)?;
        match metadata.kind {
            FileKind::Directory => {
                let len = self.mount.with_tree(|tree| tree.directory(inode).map(|dir| dir.len()));
                if wants_full_results && len == Ok(0) {
                    bundle::append(archive, &format!("{path}/"), b"");
                }
            }
            FileKind::Link => {
                let target = self.mount.with_tree(|tree| match &tree.entry(inode)?.kind {
                    EntryKind::Link(target) => Ok(target.to_string()),
                    _ => Err(FileError::NotFound),
                })?;
                bundle::append_link(archive, path, &target);
            }
            FileKind::File => {
                let overhead = bundle::MEMBER_OVERHEAD + bundle::omitted_capacity(max_size);
                let size = archive.len() as u64 + metadata.size + overhead;
                if size > max_size || path.len() > bundle::MAX_PATH {
                    return Ok(false);
                }
                let mut bytes = vec![0; usize::try_from(metadata.size).unwrap_or(usize::MAX)];
                let file = self.mount.open_file(inode)?;
                let count = self.mount.read_file(&file, 0, &mut bytes).await?;
                bytes.truncate(count);
                bundle::append_with_mode(archive, path, &bytes, metadata.attributes.mode);
            }
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use faasm_util::budget::ByteBudget;

    use super::*;

    fn input(home: &[&str], files: &[(&str, &[u8])]) -> JobInput {
        let mut input = bundle::MAGIC.to_vec();
        if !home.is_empty() {
            bundle::append(
                &mut input,
                bundle::WORKING_DIRECTORY,
                &bundle::encode_strings(home.iter().copied()),
            );
            bundle::append(&mut input, bundle::OUTPUT, b"");
        }
        files.iter().for_each(|(path, bytes)| bundle::append(&mut input, path, bytes));
        bundle::append(&mut input, bundle::STDIN, b"typed");
        bundle::finish(&mut input);
        JobInput::parse(&input.into()).unwrap()
    }

    async fn put(input: &JobInput) -> (JobDirectory, TreeListing) {
        let directory =
            input.populate(TreeMount::in_memory(ByteBudget::new(1 << 20))).await.unwrap();
        let initial = directory.list();
        (directory, initial)
    }

    async fn write(directory: &JobDirectory, path: &str, text: &[u8]) {
        let JobDirectory { mount, working_dir: directory, .. } = directory;
        let found = mount.with_tree(|tree| tree.resolve((ROOT, *directory), path, true)).unwrap();
        let file = match found.entry {
            Some(file) => file,
            None => {
                let (directory, name, kind) = (found.directory, found.name, NewEntry::File);
                let make = TreeChange::Create { directory, name, kind, mode: 0o755 };
                mount.commit_change(make).await.unwrap()
            }
        };
        let cached = mount.open_file(file).unwrap();
        mount.resize_file(&cached, 0).await.unwrap();
        mount.write_file(&cached, 0, text).await.unwrap();
    }

    #[tokio::test]
    async fn results_contain_exactly_the_changes_of_the_ranks() {
        let files: &[(&str, &[u8])] = &[
            ("in/a", b"given"),
            ("STOP", b""),
            ("params.txt", b"given"),
            (".faasm/outside/home/u/params.txt", b"above"),
        ];
        let input = input(&["/home/u/run", "/home/u/result"], files);
        let (directory, initial) = put(&input).await;
        assert_eq!((&input.stdin[..], directory.mount.is_private()), (&b"typed"[..], true));
        let max_size = 1 << 20;
        let none = directory.results(&initial, (Bytes::new(), true), max_size).await.unwrap();
        assert!(none.output.is_empty());
        write(&directory, "../result", b"42").await;
        write(&directory, "in/a", b"other").await;
        let change = TreeChange::Remove {
            directory: directory.working_dir,
            name: "STOP".into(),
            is_directory: false,
        };
        directory.mount.commit_change(change).await.unwrap();
        let output = (Bytes::from_static(b"own"), true);
        let back = directory.results(&initial, output, max_size).await.unwrap();
        let found = bundle::members(&back.output).unwrap();
        let found: Vec<_> =
            found.iter().map(|m| (m.path.as_str(), &m.content[..], m.mode)).collect();
        let expected: [(&str, &[u8], u32); 4] = [
            (bundle::OUTPUT, b"own", 0o644),
            (bundle::REMOVED, b"STOP\0", 0o644),
            (".faasm/outside/home/u/result", b"42", 0o755),
            ("in/a", b"other", 0o644),
        ];
        assert_eq!(found, expected);
        let little = directory.results(&initial, (Bytes::new(), false), 100).await.unwrap();
        assert_eq!(bundle::files(&little.output).unwrap()[0].0, bundle::OMITTED);
        assert_eq!((little.omitted.len(), little.written), (2, 2));
        let own = (Bytes::from_static(b"own"), false);
        let alone = directory.results(&initial, own, max_size).await.unwrap();
        assert_eq!((&alone.output[..], alone.written), (&b"own"[..], 2), "they are counted, too");
    }
}
