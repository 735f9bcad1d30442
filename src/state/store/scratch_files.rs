//! A copy-on-write view of a shard's files, on which a dry run replays the log. Changed pages go to
//! a temporary file.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use faasm_wire::state::CHUNK;
use parking_lot::Mutex;

use super::disk::{DiskPath, OpenMode, if_found};
use super::error::{io_fault, read_fault};
use super::files::{file_name, is_same_inode, read_at};
use crate::values::{ApplyFault, FileId, ShardFileSystem};

const PAGE: usize = CHUNK as usize;

#[derive(Default)]
struct ScratchChanges {
    /// The position in the temporary file of each changed page.
    pages: BTreeMap<(FileId, u64), u64>,
    /// The length to which a real file counts as truncated.
    lengths: HashMap<FileId, u64>,
    end: u64,
}

pub(super) struct ScratchFiles {
    dir: DiskPath,
    pages: File,
    changes: Mutex<ScratchChanges>,
}

impl ScratchFiles {
    /// The file has no name. It is in `fallback` if there is no temporary directory.
    pub fn new(dir: &DiskPath, fallback: &Path) -> Result<Self, ApplyFault> {
        let pages = tempfile::tempfile().or_else(|_| tempfile::tempfile_in(fallback));
        let pages = pages.map_err(scratch_fault)?;
        Ok(Self { dir: dir.clone(), pages, changes: Mutex::default() })
    }

    fn read_page(&self, file: FileId, page: u64) -> Result<[u8; PAGE], ApplyFault> {
        let changes = self.changes.lock();
        let mut bytes = [0; PAGE];
        if let Some(at) = changes.pages.get(&(file, page)) {
            return self
                .pages
                .read_exact_at(&mut bytes, *at)
                .map(|()| bytes)
                .map_err(scratch_fault);
        }
        let path = self.dir.join(file_name(file));
        let failed = |error| read_fault(&format!("failed to read {path}"), &error);
        let real = if_found(path.open(OpenMode::Read)).map_err(failed)?;
        let len = changes.lengths.get(&file).copied().unwrap_or(u64::MAX);
        let used = len.saturating_sub(page * CHUNK).min(CHUNK) as usize;
        read_at(real.as_deref(), page * CHUNK, &mut bytes[..used]).map_err(failed)?;
        Ok(bytes)
    }

    fn write_page(&self, file: FileId, page: u64, bytes: &[u8]) -> Result<(), ApplyFault> {
        let ScratchChanges { pages, end, .. } = &mut *self.changes.lock();
        let at = *pages.entry((file, page)).or_insert(*end);
        *end = (*end).max(at + CHUNK);
        self.pages.write_all_at(bytes, at).map_err(scratch_fault)
    }
}

impl ShardFileSystem for ScratchFiles {
    fn read(&self, file: FileId, mut off: u64, mut into: &mut [u8]) -> Result<(), ApplyFault> {
        while !into.is_empty() {
            let within = (off % CHUNK) as usize;
            let (part, rest) = into.split_at_mut(into.len().min(PAGE - within));
            part.copy_from_slice(&self.read_page(file, off / CHUNK)?[within..within + part.len()]);
            off += part.len() as u64;
            into = rest;
        }
        Ok(())
    }

    fn write(&self, file: FileId, mut off: u64, mut bytes: &[u8]) -> Result<(), ApplyFault> {
        while !bytes.is_empty() {
            let within = (off % CHUNK) as usize;
            let (part, rest) = bytes.split_at(bytes.len().min(PAGE - within));
            let mut page =
                if part.len() == PAGE { [0; PAGE] } else { self.read_page(file, off / CHUNK)? };
            page[within..within + part.len()].copy_from_slice(part);
            self.write_page(file, off / CHUNK, &page)?;
            off += part.len() as u64;
            bytes = rest;
        }
        Ok(())
    }

    fn truncate(&self, file: FileId, len: u64) -> Result<(), ApplyFault> {
        let first_removed = len.div_ceil(CHUNK);
        self.write(file, len, &[0; PAGE][..(first_removed * CHUNK - len) as usize])?;
        let mut changes = self.changes.lock();
        changes.pages.retain(|(of, page), _| *of != file || *page < first_removed);
        let known = changes.lengths.entry(file).or_insert(len);
        *known = len.min(*known);
        Ok(())
    }

    fn hard_link(&mut self, _: FileId, _: FileId) -> Result<bool, ApplyFault> {
        Ok(false)
    }

    /// A salvage finds the missing files when it verifies the values.
    fn is_missing(&self, _: FileId) -> bool {
        false
    }

    fn is_same_file(&self, one: FileId, other: FileId) -> bool {
        is_same_inode(&self.dir.join(file_name(one)), &self.dir.join(file_name(other)))
    }

    /// A dry run removes nothing.
    fn schedule_removal(&mut self, _: FileId) {}

    /// A dry run has no readers.
    fn retain_chunk(&self, _: &[u8]) -> Option<u64> {
        None
    }
}

fn scratch_fault(error: std::io::Error) -> ApplyFault {
    io_fault("failed to use a temporary file", &error)
}
