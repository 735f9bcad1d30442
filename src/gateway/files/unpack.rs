//! Unpacks a tar archive into a directory, with the result of GNU tar. The whole archive is read, checked and stored
//! before the first entry changes, so one that is rejected changes nothing.

use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use faasm_api::files::UsageView;
use faasm_files::bulk::{
    DirIndex, EntryMetadata, PathLookup, PlanCommit, PlanNode, PlannedLeaf, TimeSlice, TreePlan,
};
use faasm_files::tree::FileTree;
use faasm_files::{
    ConditionalAction, EntryCondition, EntryGuard, FileError, FileStaging, MAX_PATH, StagedFile,
    TreeMount,
};
use faasm_tar::{TarError, TarEvent, TarKind, TarMember, TarReader, relative};
use faasm_types::errno::Errno;

use super::gzip::GzipFilter;
use super::params::FilePath;
use super::responses::{api_error, check, conditional_api_error, interrupted};
use super::target::PathTarget;
use crate::error::ApiError;
use crate::input::body::{BodyBudget, BodyChunks};
use crate::state::{self, HandlerResult};

const READ_BYTES: usize = 256 << 10;
/// The maximum number of characters of a member's name that an error quotes.
const MAX_QUOTED_CHARS: usize = 200;

/// Extracts an archive into a directory, and responds with the number and size of its members.
pub async fn unpack(
    mount: Arc<TreeMount>,
    path: &FilePath,
    (condition, parents): (EntryCondition, bool),
    (body, budget): (Body, BodyBudget),
) -> HandlerResult {
    let to_api = |error| api_error(error, path);
    let lookup = PathLookup { follow: true, parents };
    let target = PathTarget::find(&mount, &path.path, lookup).map_err(to_api)?;
    let PathTarget { mut plan, location, existing } = target;
    if existing.is_none() && !parents {
        return Err(to_api(FileError::NotFound));
    }
    let root = mount.with_tree(|tree| plan.enter(tree, &location)).map_err(to_api)?;
    check(&condition, existing.as_ref(), path)?;

    let mut archive = ArchiveBody::new(BodyChunks::new(body, &budget));
    let mut staging = FileStaging::new(mount.clone());
    let mut share = budget.reserve(0)?;
    let mut usage = UsageView { files: 0, directories: 0, links: 0, bytes: 0 };
    while let TarEvent::Member(member) = archive.next().await? {
        let failed = |error| rejected(error, path, &member);
        check_member(&member)?;
        let mut remaining = member.size;
        loop {
            let buffered = 2 * READ_BYTES + archive.reader.buffered();
            share.resize(buffered + plan.memory() + staging.memory())?;
            if remaining == 0 {
                break;
            }
            remaining -= match archive.next().await? {
                TarEvent::Bytes(bytes) => staging.write(&bytes).await.map(|()| bytes.len() as u64),
                TarEvent::Hole(len) => staging.append_hole(len).map(|()| len),
                TarEvent::Member(_) | TarEvent::End => return Err(unreadable(TarError::Truncated)),
            }
            .map_err(failed)?;
        }
        let content = staging.finish_file().await.map_err(failed)?;
        let added = mount.with_tree(|tree| add(&mut plan, tree, (root, &member), content));
        added.map_err(failed)?;
        match member.kind {
            TarKind::Directory => usage.directories += 1,
            TarKind::Link(_) => usage.links += 1,
            _ => usage.files += 1,
        }
        usage.bytes = usage.bytes.saturating_add(member.size);
    }
    archive.drain().await?;

    let commit = PlanCommit::new(mount.clone(), plan, staging).await.map_err(to_api)?;
    if !condition.is_empty() {
        let target = PathTarget::find(&mount, &path.path, lookup).map_err(to_api)?;
        let (directory, name) = target.create_parents(&mount).await.map_err(to_api)?;
        let claim = EntryGuard { directory, name, condition }.change(ConditionalAction::Claim);
        mount.commit_change(claim).await.map_err(|error| conditional_api_error(error, path))?;
    }
    commit.run_to_end(share).await.map_err(|error| interrupted(error, path))?;
    state::json_ok(&usage)
}

fn check_member(member: &TarMember) -> Result<(), ApiError> {
    let reason = match &member.kind {
        TarKind::Special => "only files, directories and links can be stored",
        _ if member.path.len() > MAX_PATH => "its path is longer than 4,096 bytes",
        TarKind::HardLink(to) if to.len() > MAX_PATH => "its target is longer than 4,096 bytes",
        _ if relative(&member.path).is_none() => "its name contains `..`",
        TarKind::HardLink(to) if relative(to).is_none() => "its target contains `..`",
        _ => return Ok(()),
    };
    Err(ApiError::invalid(member_error(member, reason)))
}

fn add(
    plan: &mut TreePlan,
    tree: &FileTree,
    (root, member): (DirIndex, &TarMember),
    content: StagedFile,
) -> Result<(), FileError> {
    let lookup = PathLookup { follow: false, parents: true };
    let location = plan.resolve(tree, (root, &member.path), lookup)?;
    let metadata = EntryMetadata { mode: member.mode, modified: member.modified };
    match &member.kind {
        TarKind::Directory => {
            let dir = match plan.get(tree, &location)? {
                Some(PlanNode::Dir(dir)) => dir,
                _ => plan.new_dir(tree, &location)?,
            };
            plan.dirs[dir].metadata = Some(metadata);
            Ok(())
        }
        TarKind::File => plan.new_leaf(tree, &location, (PlannedLeaf::File(content), metadata)),
        TarKind::Link(target) => {
            plan.new_leaf(tree, &location, (PlannedLeaf::Link(target.clone()), metadata))
        }
        TarKind::HardLink(target) => {
            let lookup = PathLookup { follow: false, parents: false };
            let target = plan.resolve(tree, (root, target), lookup)?;
            plan.hard_link(tree, &location, &target)
        }
        TarKind::Special => Err(FileError::Invalid),
    }
}

/// The error for a member that cannot be stored or conflicts with the tree.
fn rejected(error: FileError, path: &FilePath, member: &TarMember) -> ApiError {
    let (code, reason) = match error {
        FileError::NotEmpty => (Errno::Exist, "it would replace a directory that is not empty"),
        FileError::IsDirectory => (Errno::Exist, "it or its target names a directory"),
        FileError::NotDirectory => (Errno::Exist, "a component of its path is not a directory"),
        FileError::Exists => (Errno::Exist, "it would replace the target of an earlier hard link"),
        FileError::NotFound => (Errno::Inval, "the target of a link does not exist"),
        FileError::Invalid => (Errno::Inval, "the target of the link is empty"),
        FileError::Loop => (Errno::Inval, "its path has too many levels of symbolic links"),
        FileError::NameTooLong => {
            (Errno::Inval, "the limit is 255 bytes for a name and 4,096 for a path or link target")
        }
        _ => return api_error(error, path),
    };
    ApiError::new(code, member_error(member, reason))
}

fn member_error(member: &TarMember, reason: &str) -> String {
    let name: String = member.path.chars().take(MAX_QUOTED_CHARS).collect();
    format!("cannot unpack the member {name:?}: {reason}; nothing was changed")
}

fn unreadable(error: TarError) -> ApiError {
    let hint = match error {
        TarError::Compressed(_) => {
            ", and only plain and gzip-compressed tar archives are supported"
        }
        _ => "",
    };
    ApiError::invalid(format!("cannot unpack the archive: {error}{hint}; nothing was changed"))
}

/// A request body that is read as an archive.
struct ArchiveBody {
    body: BodyChunks,
    /// Chosen when the first bytes arrive.
    filter: Option<GzipFilter>,
    /// Received, and not yet filtered.
    input: Bytes,
    is_eof: bool,
    reader: TarReader,
    slice: TimeSlice,
}

impl ArchiveBody {
    fn new(body: BodyChunks) -> Self {
        let (reader, slice) = (TarReader::default(), TimeSlice::default());
        Self { body, filter: None, input: Bytes::new(), is_eof: false, reader, slice }
    }

    async fn next(&mut self) -> Result<TarEvent, ApiError> {
        loop {
            self.slice.yield_if_over().await;
            match self.reader.next_event().map_err(unreadable)? {
                Some(event) => return Ok(event),
                None => self.feed().await?,
            }
        }
    }

    /// Reads what follows the end of the archive, where a gzip stream has its checksum.
    async fn drain(&mut self) -> Result<(), ApiError> {
        while !self.is_eof {
            self.slice.yield_if_over().await;
            self.feed().await?;
        }
        Ok(())
    }

    async fn feed(&mut self) -> Result<(), ApiError> {
        if self.input.is_empty() {
            match self.body.next(READ_BYTES).await? {
                Some(chunk) => self.input = chunk.bytes,
                None => self.is_eof = true,
            }
        }
        let filter = self.filter.get_or_insert_with(|| GzipFilter::detect(&self.input));
        let output = if self.is_eof { filter.finish() } else { filter.step(&mut self.input) };
        let damaged = |error| unreadable(TarError::Damaged(format!("gzip: {error}")));
        self.reader.feed(output.map_err(damaged)?);
        if self.is_eof {
            self.reader.close();
        }
        Ok(())
    }
}
