//! Opens an actor's files again in its next activation, as CRIU does for a process, and names what
//! it has lost.
//!
//! A lock ends with its activation, and may protect any file. An actor that holds one therefore gets
//! none of the files back that it had open for writing.

use std::collections::HashMap;
use std::sync::Arc;

use faasm_files::change::{Inode, ROOT};
use faasm_files::tree::MAX_ENTRIES;
use faasm_files::{FileError, FileKind, TreeMount};
use faasm_types::errno::{CallError, Errno};
use faasm_wire::protocol::PROTOCOL_0_5;

use super::held::{HeldDescriptor, HeldResources, TreeEntryIdentity};
use crate::files::synthetic::{SyntheticEntry, SyntheticKind};
use crate::files::{FileNamespace, InodeRef, InstanceFiles};
use crate::host::waits::block_state;
use crate::host::wasi::descriptors::{OpenFile, OpenFileKind, OpenState, rights};
use crate::snapshots::obstacles;
use crate::{InstanceState, WaitKind};

/// What an activation remembers about the resources outside its memory.
#[derive(Default)]
pub struct ResourceHistory {
    /// The paths of open entries at the last capture, because finding one searches the tree.
    paths: HashMap<Inode, String>,
    /// What the actor has lost, until it has been told or has completed a turn.
    pub losses: HeldResources,
}

/// Describes what the actor holds. That is nothing while an older node may have to wake it.
pub fn capture(state: &mut InstanceState) -> HeldResources {
    if state.host.cluster_protocol() < Some(PROTOCOL_0_5.into()) {
        return HeldResources::default();
    }
    let known_paths = std::mem::take(&mut state.actor().history.paths);
    let mut held = state.actor().history.losses.clone();
    let mut paths = HashMap::new();
    let mut first_descriptors: HashMap<*const OpenFile, u32> = HashMap::new();
    for (fd, open) in state.wasi.table.iter() {
        if obstacles::is_restorable(state, fd, open) {
            continue;
        }
        let descriptor = match *first_descriptors.entry(open).or_insert(fd) {
            first if first != fd => HeldDescriptor::Duplicate(first),
            _ => describe(state, open, &known_paths),
        };
        if let HeldDescriptor::InTree { entry, .. } = &descriptor {
            paths.insert(entry.inode, entry.path.clone());
        }
        held.descriptors.retain(|(other, _)| *other != fd);
        held.descriptors.push((fd, descriptor));
    }
    held.descriptors.sort_by_key(|(fd, _)| *fd);
    if let Some(path) = obstacles::temporary_file(&state.wasi.files) {
        held.temporary_file = path;
    }
    state.actor().history.paths = paths;
    held
}

fn describe(
    instance: &InstanceState,
    open: &OpenFile,
    known_paths: &HashMap<Inode, String>,
) -> HeldDescriptor {
    let state = *open.state.lock();
    let named = |path| HeldDescriptor::Named { path, state };
    let namespace = instance.wasi.files.namespace();
    let inode = match &open.kind {
        OpenFileKind::Device(device) => return named(SyntheticEntry::of_device(*device).path()),
        OpenFileKind::File(file) => Some(file.inode),
        OpenFileKind::Directory(inode) | OpenFileKind::Synthetic(inode, _) => Some(*inode),
        OpenFileKind::Root | OpenFileKind::Pipe(_) | OpenFileKind::Socket(_) => None,
    };
    let held = match (inode, namespace) {
        (Some(inode @ InodeRef::Layer(_)), Some(namespace)) => {
            namespace.path_of(inode).ok().map(named)
        }
        (Some(InodeRef::Tree(inode)), Some(namespace)) => {
            let Some(entry) = locate(&namespace.workdir.mount, inode, known_paths.get(&inode))
            else {
                return HeldDescriptor::Lost("a deleted file".into());
            };
            let locks = &instance.wasi.locks;
            if locks.has_lock_on(inode) || (!locks.is_empty() && state.rights & rights::WRITE != 0)
            {
                let path = entry.path;
                return HeldDescriptor::Lost(format!(
                    "the file {path:?}, because it held a file lock"
                ));
            }
            Some(HeldDescriptor::InTree { entry, state })
        }
        _ => None,
    };
    held.unwrap_or_else(|| {
        HeldDescriptor::Lost(obstacles::describe(open, namespace.map(Arc::as_ref)))
    })
}

/// Finds a name of an open entry, unless it is unlinked.
fn locate(mount: &TreeMount, inode: Inode, known: Option<&String>) -> Option<TreeEntryIdentity> {
    let known = known.and_then(|path| identify(mount, path).ok());
    known.filter(|entry| entry.inode == inode).or_else(|| {
        let name = mount.with_tree(|tree| match inode {
            ROOT => Some(String::new()),
            _ if tree.is_linked(inode) => obstacles::find_name(tree, inode, MAX_ENTRIES),
            _ => None,
        })?;
        identify(mount, &format!("/{name}")).ok()
    })
}

fn identify(mount: &TreeMount, path: &str) -> Result<TreeEntryIdentity, FileError> {
    let inode = mount.with_tree(|tree| tree.resolve((ROOT, ROOT), path, false)?.existing())?;
    let metadata = mount.metadata(inode)?;
    let modified = metadata.attributes.modified;
    Ok(TreeEntryIdentity { path: path.to_owned(), inode, size: metadata.size, modified })
}

/// Replaces the stale descriptors of an instance that has not run yet. It fails if the user's files
/// are unavailable, which is no evidence that one is gone.
pub async fn restore(state: &mut InstanceState, held: &HeldResources) -> Result<(), CallError> {
    let mut losses = HeldResources { descriptors: Vec::new(), ..held.clone() };
    for (fd, descriptor) in &held.descriptors {
        let (reopened, description) = match descriptor {
            HeldDescriptor::Lost(description) => (None, description.clone()),
            HeldDescriptor::Duplicate(first) => {
                (state.wasi.table.get(*first).ok(), format!("a duplicate of descriptor {first}"))
            }
            HeldDescriptor::Named { path, state: open } => {
                let kind = open_named(state, path).await?;
                (kind.map(|kind| OpenFile::restored(kind, *open)), format!("the file {path:?}"))
            }
            HeldDescriptor::InTree { entry, state: open } => {
                let namespace = mounted_namespace(state).await?;
                let kind = open_in_tree(&namespace, entry, open);
                let description =
                    format!("the file {:?}, which was moved, replaced or deleted", entry.path);
                (kind.map(|kind| OpenFile::restored(kind, *open)), description)
            }
        };
        if reopened.is_none_or(|open| state.wasi.table.replace(open, *fd).is_err()) {
            losses.descriptors.push((*fd, HeldDescriptor::Lost(description)));
        }
    }
    state.actor().history.losses = losses;
    Ok(())
}

async fn mounted_namespace(state: &mut InstanceState) -> Result<Arc<FileNamespace>, CallError> {
    let source = match &state.wasi.files {
        InstanceFiles::Mounted(namespace) => return Ok(namespace.clone()),
        InstanceFiles::Unmounted(source) => source.clone(),
    };
    let namespace =
        block_state(state, |_| WaitKind::Data, source.mount()).await.map_err(|error| {
            CallError::new(
                Errno::Unavailable,
                format!("failed to reopen the actor's files: {error}"),
            )
        })?;
    state.wasi.files = InstanceFiles::Mounted(namespace.clone());
    Ok(namespace)
}

async fn open_named(
    state: &mut InstanceState,
    path: &str,
) -> Result<Option<OpenFileKind>, CallError> {
    if let Some(SyntheticKind::Device(device)) =
        SyntheticEntry::find(path).map(SyntheticEntry::kind)
    {
        return Ok(Some(OpenFileKind::Device(device)));
    }
    let namespace = mounted_namespace(state).await?;
    let found =
        namespace.resolve(None, path.trim_start_matches('/'), false).and_then(|it| it.existing());
    let Ok(inode @ InodeRef::Layer(_)) = found else { return Ok(None) };
    Ok(Some(match namespace.layer_content(inode) {
        Some(content) => OpenFileKind::Synthetic(inode, content.clone()),
        None => OpenFileKind::Directory(inode),
    }))
}

/// Only reads this node's copy of the tree, so an error means that the entry is not there.
fn open_in_tree(
    namespace: &FileNamespace,
    entry: &TreeEntryIdentity,
    state: &OpenState,
) -> Option<OpenFileKind> {
    let found =
        identify(&namespace.workdir.mount, &entry.path).ok().filter(|it| entry.matches(it))?;
    let inode = InodeRef::Tree(found.inode);
    if namespace.metadata(inode).ok()?.kind == FileKind::Directory {
        return Some(OpenFileKind::Directory(inode));
    }
    namespace.open_file(inode, state.rights & rights::WRITE != 0).ok().map(OpenFileKind::File)
}

/// Names the losses that the actor has not repaired, a line for each, and forgets them.
pub fn take_losses(state: &mut InstanceState) -> String {
    let HeldResources { descriptors, temporary_file } =
        std::mem::take(&mut state.actor().history.losses);
    let mut lines = Vec::new();
    for (fd, descriptor) in descriptors {
        let is_stale = state.wasi.table.iter().any(|(other, open)| other == fd && open.is_stale);
        if let (HeldDescriptor::Lost(description), true) = (descriptor, is_stale) {
            lines.push(description);
        }
    }
    if !temporary_file.is_empty() && obstacles::temporary_file(&state.wasi.files).is_none() {
        lines.push(format!("its files in /tmp, such as {temporary_file:?}"));
    }
    lines.join("\n")
}
