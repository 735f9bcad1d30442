//! The part of a rank's checkpoint that describes its namespace and its open files. The job's
//! launcher saves the shared tree, whose inode numbers stay the same.

use faasm_files::change::Inode;
use faasm_files::{FileError, SavedPrivateTree};
use rkyv::{Archive, Deserialize, Serialize};

use super::layer_mounts::LayerEntry;
use super::namespace::{FileNamespace, RegularFile};
use super::synthetic::SyntheticEntry;
use super::walk::InodeRef;

/// An [`InodeRef`] in a form that does not depend on the build.
#[derive(Archive, Serialize, Deserialize, Debug, Clone, PartialEq, Eq)]
pub enum SavedInode {
    Tree(Inode),
    Tmp(Inode),
    /// The entry's path.
    Synthetic(String),
    Layer {
        layer: u8,
        node: u32,
        is_lower: bool,
    },
}

#[derive(Archive, Serialize, Deserialize, Debug, Clone, PartialEq, Eq)]
pub struct SavedFile {
    inode: SavedInode,
    has_writer: bool,
}

#[derive(Archive, Serialize, Deserialize, Debug, Clone, PartialEq, Eq)]
pub struct SavedNamespace {
    /// Present unless the rank shares its job's tree.
    tree: Option<SavedPrivateTree>,
    tmp: Option<SavedPrivateTree>,
    changed_directory: Option<String>,
}

impl InodeRef {
    pub fn save(self) -> SavedInode {
        match self {
            Self::Tree(inode) => SavedInode::Tree(inode),
            Self::Tmp(inode) => SavedInode::Tmp(inode),
            Self::Synthetic(entry) => SavedInode::Synthetic(entry.path()),
            Self::Layer(LayerEntry { layer, node, is_lower }) => {
                SavedInode::Layer { layer, node, is_lower }
            }
        }
    }
}

impl RegularFile {
    /// Identifies the file for [`FileNamespace::reopen`]. Its data has to be flushed separately.
    pub fn save(&self) -> SavedFile {
        let Self { inode, mount: _, cached: _, writer } = self;
        SavedFile { inode: inode.save(), has_writer: writer.is_some() }
    }
}

impl FileNamespace {
    /// The size of the written data that [`Self::save`] copies.
    pub fn private_bytes(&self) -> u64 {
        let mounts = self.tmp.iter().chain([&self.workdir.mount]);
        mounts.filter(|mount| mount.is_private()).map(|mount| mount.budget().used()).sum()
    }

    pub fn save(&self) -> SavedNamespace {
        // The fields that are ignored follow from the function and the job's input.
        let Self { workdir, tmp, changed_directory, path_mode: _, layers: _, lower: _ } = self;
        SavedNamespace {
            tree: workdir.mount.save_private(),
            tmp: tmp.as_ref().and_then(|tmp| tmp.save_private()),
            changed_directory: changed_directory.lock().clone(),
        }
    }

    /// Restores a namespace that is not in use yet.
    pub async fn restore(&self, saved: SavedNamespace) -> Result<(), FileError> {
        let SavedNamespace { tree, tmp, changed_directory } = saved;
        match tree {
            Some(tree) => self.workdir.mount.restore_private(tree)?,
            None => self.refresh().await?,
        }
        if let Some(tmp) = tmp {
            self.tmp.as_ref().ok_or(FileError::Invalid)?.restore_private(tmp)?;
        }
        *self.changed_directory.lock() = changed_directory;
        Ok(())
    }

    pub fn restore_inode(&self, saved: &SavedInode) -> Result<InodeRef, FileError> {
        let inode = match *saved {
            SavedInode::Tree(inode) => Some(InodeRef::Tree(inode)),
            SavedInode::Tmp(inode) => Some(InodeRef::Tmp(inode)),
            SavedInode::Synthetic(ref path) => SyntheticEntry::find(path).map(InodeRef::Synthetic),
            SavedInode::Layer { layer, node, is_lower } => {
                let found = self.layers.layers.get(usize::from(layer));
                let exists = found.is_some_and(|(_, tree)| tree.contains(node));
                exists.then_some(InodeRef::Layer(LayerEntry { layer, node, is_lower }))
            }
        };
        inode.ok_or(FileError::NotFound)
    }

    /// Opens a file again, even if it is unlinked or its permissions have changed.
    pub fn reopen(&self, saved: &SavedFile) -> Result<RegularFile, FileError> {
        self.open_file(self.restore_inode(&saved.inode)?, saved.has_writer)
    }
}
