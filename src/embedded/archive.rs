//! Extracts the lzip-compressed tar archives that `scripts/package.d/runtimes.py` writes.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use faasm_tar::{TarEvent, TarKind, TarMember, TarReader};
use lzma_rust2::LzipReader;

/// How much is decompressed at a time.
const CHUNK_BYTES: u64 = 1 << 20;

/// Extracts an archive of regular files and directories into a new directory.
pub fn extract(archive: &Path, directory: &Path) -> io::Result<()> {
    let mut input = LzipReader::new(BufReader::new(File::open(archive)?));
    let mut reader = TarReader::default();
    let mut file = None;
    fs::create_dir(directory)?;
    loop {
        match reader.next_event().map_err(io::Error::other)? {
            None => {
                let mut chunk = Vec::new();
                match input.by_ref().take(CHUNK_BYTES).read_to_end(&mut chunk)? {
                    0 => reader.close(),
                    _ => reader.feed(chunk.into()),
                }
            }
            Some(TarEvent::Member(member)) => file = create(&member, directory)?,
            Some(TarEvent::Bytes(bytes)) => {
                file.as_mut().expect("only files have content").write_all(&bytes)?;
            }
            Some(TarEvent::Hole(_)) => return Err(io::Error::other("it has a sparse member")),
            // The checksum is verified at the end of the compressed stream.
            Some(TarEvent::End) => return io::copy(&mut input, &mut io::sink()).map(drop),
        }
    }
}

fn create(member: &TarMember, directory: &Path) -> io::Result<Option<File>> {
    let invalid = || io::Error::other(format!("the member {:?} is invalid", member.path));
    let path = directory.join(faasm_tar::relative(&member.path).ok_or_else(invalid)?);
    match member.kind {
        TarKind::Directory => fs::create_dir_all(path).map(|()| None),
        TarKind::File => {
            let mode = member.mode & 0o755;
            OpenOptions::new().write(true).create_new(true).mode(mode).open(path).map(Some)
        }
        TarKind::Link(_) | TarKind::HardLink(_) | TarKind::Special => Err(invalid()),
    }
}
