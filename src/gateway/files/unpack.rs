//! Unpacks a tar archive into a directory, with the result of GNU tar. The whole archive is read, checked and stored
//! before the first entry changes, so one that is rejected changes nothing.

use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use http::StatusCode;

use super::answers::{check, interrupted, told, told_if};
use super::asked::FilePath;
use super::commit::PlanCommit;
use super::gzip::GzipFilter;
use super::plan::{DirIndex, EntryMetadata, PathLookup, PlanNode, PlannedLeaf, TreePlan};
use super::target::PathTarget;
use super::time_slice::TimeSlice;
use crate::api::files::UsageView;
use crate::errno::Errno;
use crate::files::conditional::{ConditionalAction, EntryCondition, EntryGuard};
use crate::files::stage::{FileStaging, StagedFile};
use crate::files::tree::FileTree;
use crate::files::{FileError, MAX_PATH, TreeMount};
use crate::gateway::body::{BodyBudget, BodyPieces};
use crate::gateway::error::ApiError;
use crate::gateway::state::{self, HandlerResult};
use crate::wire::tar::{TarError, TarKind, TarMember, TarPiece, TarReader, relative};

const READ: usize = 256 << 10;
/// The maximum number of characters of a member's name that an error quotes.
const MAX_QUOTED: usize = 200;

/// Extracts an archive into a directory, and responds with the number and size of its members.
pub async fn unpack(
    mount: Arc<TreeMount>,
    path: &FilePath,
    (condition, parents): (EntryCondition, bool),
    (body, budget): (Body, BodyBudget),
) -> HandlerResult {
    let told = |error| told(error, path);
    let lookup = PathLookup { follow: true, parents };
    let target = PathTarget::find(&mount, &path.path, lookup).map_err(told)?;
    let PathTarget { mut plan, place, existing } = target;
    if existing.is_none() && !parents {
        return Err(told(FileError::Missing));
    }
    let root = mount.look(|tree| plan.enter(tree, &place)).map_err(told)?;
    check(&condition, existing.as_ref(), path)?;

    let mut archive = ArchiveBody::new(BodyPieces::new(body, &budget));
    let mut staging = FileStaging::new(mount.clone());
    let mut share = budget.share(0)?;
    let mut usage = UsageView { files: 0, folders: 0, links: 0, bytes: 0 };
    while let TarPiece::Member(member) = archive.next().await? {
        let failed = |error| rejected(error, path, &member);
        check_member(&member)?;
        let mut left = member.size;
        loop {
            share
                .resize(2 * READ + archive.reader.buffered() + plan.memory() + staging.memory())?;
            if left == 0 {
                break;
            }
            left -= match archive.next().await? {
                TarPiece::Bytes(bytes) => staging.write(&bytes).await.map(|()| bytes.len() as u64),
                TarPiece::Hole(len) => staging.hole(len).map(|()| len),
                TarPiece::Member(_) | TarPiece::End => return Err(unreadable(TarError::Truncated)),
            }
            .map_err(failed)?;
        }
        let content = staging.finish_file().await.map_err(failed)?;
        let added = mount.look(|tree| add(&mut plan, tree, (root, &member), content));
        added.map_err(failed)?;
        match member.kind {
            TarKind::Folder => usage.folders += 1,
            TarKind::Link(_) => usage.links += 1,
            _ => usage.files += 1,
        }
        usage.bytes = usage.bytes.saturating_add(member.size);
    }
    archive.drain().await?;

    let commit = PlanCommit::new(mount.clone(), plan, staging).await.map_err(told)?;
    if !condition.is_empty() {
        let target = PathTarget::find(&mount, &path.path, lookup).map_err(told)?;
        let (folder, name) = target.with_parents(&mount).await.map_err(told)?;
        let claim = EntryGuard { folder, name, condition }.change(ConditionalAction::Claim);
        mount.change_one(claim).await.map_err(|error| told_if(error, path))?;
    }
    commit.run_to_end(share).await.map_err(|error| interrupted(error, path))?;
    state::json(StatusCode::OK, &usage)
}

fn check_member(member: &TarMember) -> Result<(), ApiError> {
    let why = match &member.kind {
        TarKind::Special => "only files, directories and links can be stored",
        _ if member.path.len() > MAX_PATH => "its path is longer than 4,096 bytes",
        TarKind::HardLink(to) if to.len() > MAX_PATH => "its target is longer than 4,096 bytes",
        _ if relative(&member.path).is_none() => "its name contains `..`",
        TarKind::HardLink(to) if relative(to).is_none() => "its target contains `..`",
        _ => return Ok(()),
    };
    Err(ApiError::invalid(about_member(member, why)))
}

fn add(
    plan: &mut TreePlan,
    tree: &FileTree,
    (root, member): (DirIndex, &TarMember),
    content: StagedFile,
) -> Result<(), FileError> {
    let lookup = PathLookup { follow: false, parents: true };
    let place = plan.resolve(tree, (root, &member.path), lookup)?;
    let metadata = EntryMetadata { mode: member.mode, modified: member.modified };
    match &member.kind {
        TarKind::Folder => {
            let dir = match plan.get(tree, &place)? {
                Some(PlanNode::Dir(dir)) => dir,
                _ => plan.new_dir(tree, &place)?,
            };
            plan.dirs[dir].metadata = Some(metadata);
            Ok(())
        }
        TarKind::File => plan.new_leaf(tree, &place, (PlannedLeaf::File(content), metadata)),
        TarKind::Link(target) => {
            plan.new_leaf(tree, &place, (PlannedLeaf::Link(target.clone()), metadata))
        }
        TarKind::HardLink(target) => {
            let lookup = PathLookup { follow: false, parents: false };
            let target = plan.resolve(tree, (root, target), lookup)?;
            plan.hard_link(tree, &place, &target)
        }
        TarKind::Special => Err(FileError::Invalid),
    }
}

/// The error for a member that cannot be stored or conflicts with the tree.
fn rejected(error: FileError, path: &FilePath, member: &TarMember) -> ApiError {
    let (code, why) = match error {
        FileError::NotEmpty => (Errno::Exist, "it would replace a directory that is not empty"),
        FileError::IsFolder => (Errno::Exist, "it or its target names a directory"),
        FileError::NoFolder => (Errno::Exist, "a component of its path is not a directory"),
        FileError::Exists => (Errno::Exist, "it would replace the target of an earlier hard link"),
        FileError::Missing => (Errno::Inval, "the target of a link does not exist"),
        FileError::Invalid => (Errno::Inval, "the target of the link is empty"),
        FileError::Loop => (Errno::Inval, "its path has too many levels of symbolic links"),
        FileError::NameTooLong => {
            (Errno::Inval, "the limit is 255 bytes for a name and 4,096 for a path or link target")
        }
        _ => return told(error, path),
    };
    ApiError::new(code, about_member(member, why))
}

fn about_member(member: &TarMember, why: &str) -> String {
    let name: String = member.path.chars().take(MAX_QUOTED).collect();
    format!("cannot unpack the member {name:?}: {why}; nothing was changed")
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
    body: BodyPieces,
    /// Chosen when the first bytes arrive.
    filter: Option<GzipFilter>,
    /// Received, and not yet filtered.
    input: Bytes,
    is_over: bool,
    reader: TarReader,
    slice: TimeSlice,
}

impl ArchiveBody {
    fn new(body: BodyPieces) -> Self {
        let (reader, slice) = (TarReader::default(), TimeSlice::default());
        Self { body, filter: None, input: Bytes::new(), is_over: false, reader, slice }
    }

    async fn next(&mut self) -> Result<TarPiece, ApiError> {
        loop {
            self.slice.yield_if_over().await;
            match self.reader.next_piece().map_err(unreadable)? {
                Some(piece) => return Ok(piece),
                None => self.feed().await?,
            }
        }
    }

    /// Reads what follows the end of the archive, where a gzip stream has its checksum.
    async fn drain(&mut self) -> Result<(), ApiError> {
        while !self.is_over {
            self.slice.yield_if_over().await;
            self.feed().await?;
        }
        Ok(())
    }

    async fn feed(&mut self) -> Result<(), ApiError> {
        if self.input.is_empty() {
            match self.body.next(READ).await? {
                Some(held) => self.input = held.bytes,
                None => self.is_over = true,
            }
        }
        let filter = self.filter.get_or_insert_with(|| GzipFilter::detect(&self.input));
        let output = if self.is_over { filter.finish() } else { filter.step(&mut self.input) };
        let damaged = |error| unreadable(TarError::Damaged(format!("gzip: {error}")));
        self.reader.take(output.map_err(damaged)?);
        if self.is_over {
            self.reader.close();
        }
        Ok(())
    }
}
