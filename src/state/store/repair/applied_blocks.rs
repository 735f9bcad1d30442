//! Finds the damaged blocks of a record in the files that it was applied to before a crash.

use std::io;
use std::ops::Range;

use faasm_wire::state::ByteExtent;

use crate::store::CheckedRecord;
use crate::store::disk::{DiskPath, OpenFile, OpenMode, if_found, is_medium_error};
use crate::store::files::{file_name, parse_file_name, read_at};
use crate::values::{FileId, destinations};

/// Only a replay can tell which file belongs to a value, so this many are tried, newest first.
const MAX_FILES: usize = 4_096;

/// Replaces each damaged block for which a file in `dir` has bytes that match its checksum.
pub fn fill_from_files(dir: &DiskPath, record: &mut CheckedRecord) -> io::Result<()> {
    let extents = record.change().map(|change| change.extents()).unwrap_or_default();
    if extents.is_empty() {
        return Ok(());
    }
    let names = if_found(dir.list())?.unwrap_or_default();
    let candidate = |file| match file {
        FileId::Value(seq) | FileId::Stage(seq) => Some((seq, file)),
        _ => None,
    };
    let mut files: Vec<_> = names.iter().filter_map(|it| candidate(parse_file_name(it)?)).collect();
    files.retain(|(seq, _)| *seq <= record.point.1);
    files.sort_unstable();
    let mut damaged: Vec<_> = record.damaged().collect();
    for (_, file) in files.into_iter().rev().take(MAX_FILES) {
        if damaged.is_empty() {
            break;
        }
        let Some(opened) = if_found(dir.join(file_name(file)).open(OpenMode::Read))? else {
            continue;
        };
        for block in std::mem::take(&mut damaged) {
            match read_applied(&*opened, &extents, &block) {
                Ok(bytes) if record.fill(block.clone(), &bytes) => {}
                Err(error) if !is_medium_error(&error) => return Err(error),
                Ok(_) | Err(_) => damaged.push(block),
            }
        }
    }
    Ok(())
}

/// Reads the bytes to which `extents` have mapped a range of the payload.
fn read_applied(
    file: &dyn OpenFile,
    extents: &[ByteExtent],
    range: &Range<usize>,
) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    for part in destinations(extents, range) {
        let start = bytes.len();
        bytes.resize(start + part.len as usize, 0);
        read_at(Some(file), part.off, &mut bytes[start..])?;
    }
    Ok(bytes)
}
