//! A descriptor table in a checkpoint. Duplicated descriptors still share their open file after a
//! restore, and the ends of a pipe their buffer.

use std::collections::HashMap;
use std::sync::Arc;

use faasm_files::FileError;
use parking_lot::Mutex;
use rkyv::{Archive, Deserialize, Serialize};

use super::descriptors::{DescriptorTable, OpenFile, OpenFileKind, OpenState};
use super::pipes::PipeEnd;
use crate::files::synthetic::DeviceFile;
use crate::files::{FileNamespace, InodeRef, SavedFile, SavedInode};

#[derive(Archive, Serialize, Deserialize, Debug, Clone, PartialEq, Eq)]
pub struct SavedDescriptors {
    /// For each descriptor, an index into `files`.
    descriptors: Vec<Option<u32>>,
    files: Vec<SavedOpenFile>,
    /// The unread bytes of each pipe.
    pipes: Vec<Vec<u8>>,
    limit: Option<u32>,
}

#[derive(Archive, Serialize, Deserialize, Debug, Clone, PartialEq, Eq)]
struct SavedOpenFile {
    kind: SavedOpenFileKind,
    state: OpenState,
    is_stale: bool,
}

#[derive(Archive, Serialize, Deserialize, Debug, Clone, PartialEq, Eq)]
enum SavedOpenFileKind {
    Device(DeviceFile),
    Root,
    Directory(SavedInode),
    File(SavedFile),
    LayerFile(SavedInode),
    Generated(SavedInode, Vec<u8>),
    Pipe { index: u32, is_writer: bool },
}

impl SavedDescriptors {
    /// Returns `None` if a socket is open.
    pub fn of(table: &DescriptorTable) -> Option<Self> {
        let DescriptorTable { open, limit } = table;
        let (mut files, mut pipes, mut indices) = (Vec::new(), Vec::new(), HashMap::new());
        for file in open.iter().flatten() {
            let next = files.len() as u32;
            if *indices.entry(Arc::as_ptr(file)).or_insert(next) == next {
                let OpenFile { kind, state, is_stale } = &**file;
                let kind = SavedOpenFileKind::of(kind, &mut pipes)?;
                files.push(SavedOpenFile { kind, state: *state.lock(), is_stale: *is_stale });
            }
        }
        let index_of = |file: &Arc<OpenFile>| indices[&Arc::as_ptr(file)];
        Some(Self {
            descriptors: open.iter().map(|file| file.as_ref().map(index_of)).collect(),
            files,
            pipes: pipes.into_iter().map(PipeEnd::unread).collect(),
            limit: *limit,
        })
    }

    pub fn restore(self, namespace: &FileNamespace) -> Result<DescriptorTable, FileError> {
        let Self { descriptors, files, pipes, limit } = self;
        // The ends that no descriptor takes are closed when this is dropped.
        let pipes = pipes.iter().map(|unread| {
            let [reader, writer] = PipeEnd::pair();
            let fits = writer.write(unread).is_ok_and(|count| count == unread.len());
            fits.then_some([Some(reader), Some(writer)]).ok_or(FileError::Invalid)
        });
        let mut pipes = pipes.collect::<Result<Vec<_>, _>>()?;
        let files = files.into_iter().map(|SavedOpenFile { kind, state, is_stale }| {
            let kind = kind.restore(namespace, &mut pipes)?;
            Ok(Arc::new(OpenFile { kind, state: Mutex::new(state), is_stale }))
        });
        let files = files.collect::<Result<Vec<_>, FileError>>()?;
        let file_at = |index: u32| files.get(index as usize).cloned().ok_or(FileError::Invalid);
        let open = descriptors.into_iter().map(|index| index.map(file_at).transpose());
        Ok(DescriptorTable { open: open.collect::<Result<_, _>>()?, limit })
    }
}

impl SavedOpenFileKind {
    /// `pipes` collects one end of each pipe.
    fn of<'a>(kind: &'a OpenFileKind, pipes: &mut Vec<&'a PipeEnd>) -> Option<Self> {
        Some(match kind {
            OpenFileKind::Device(device) => Self::Device(*device),
            OpenFileKind::Root => Self::Root,
            OpenFileKind::Directory(inode) => Self::Directory(inode.save()),
            OpenFileKind::File(file) => Self::File(file.save()),
            OpenFileKind::Synthetic(inode @ InodeRef::Layer(_), _) => Self::LayerFile(inode.save()),
            OpenFileKind::Synthetic(inode, text) => Self::Generated(inode.save(), text.to_vec()),
            OpenFileKind::Pipe(end) => {
                let known = pipes.iter().position(|other| other.is_same_pipe(end));
                let index = known.unwrap_or_else(|| {
                    pipes.push(end);
                    pipes.len() - 1
                });
                Self::Pipe { index: index as u32, is_writer: end.is_writer() }
            }
            OpenFileKind::Socket(_) => return None,
        })
    }

    fn restore(
        self,
        namespace: &FileNamespace,
        pipes: &mut [[Option<PipeEnd>; 2]],
    ) -> Result<OpenFileKind, FileError> {
        Ok(match self {
            Self::Device(device) => OpenFileKind::Device(device),
            Self::Root => OpenFileKind::Root,
            Self::Directory(inode) => OpenFileKind::Directory(namespace.restore_inode(&inode)?),
            Self::File(file) => OpenFileKind::File(namespace.reopen(&file)?),
            Self::LayerFile(inode) => {
                let inode = namespace.restore_inode(&inode)?;
                let content = namespace.layer_content(inode).ok_or(FileError::Invalid)?;
                OpenFileKind::Synthetic(inode, content.clone())
            }
            Self::Generated(inode, text) => {
                OpenFileKind::Synthetic(namespace.restore_inode(&inode)?, text.into())
            }
            Self::Pipe { index, is_writer } => {
                let ends = pipes.get_mut(index as usize).ok_or(FileError::Invalid)?;
                OpenFileKind::Pipe(ends[usize::from(is_writer)].take().ok_or(FileError::Invalid)?)
            }
        })
    }
}
