//! Bundles, which carry a job's input and output files: a magic line followed by a tar archive.
//! Members with reserved names carry metadata instead of files.

use std::collections::HashMap;

use bytes::Bytes;
use faasm_tar::{TarError, TarEvent, TarKind, TarMember, TarReader};

pub const MAGIC: &[u8] = b"faasm-files 1\n";
/// Reserved member: the stdin of rank 0. It comes last, because other ranks get only what precedes
/// it.
pub const STDIN: &str = ".stdin";
/// Reserved member: the environment of the ranks, as NUL-terminated `NAME=value` entries.
pub const ENVIRONMENT: &str = ".environment";
/// Reserved member of the output: the files that were omitted because of the size limit, one per
/// line.
pub const OMITTED: &str = ".left-out";
/// Reserved member: the absolute path of the client's working directory, followed by the absolute
/// paths outside it that the command line names. Each is NUL-terminated.
pub const WORKING_DIRECTORY: &str = ".faasm/home";
/// Replaces the leading slash in the absolute path of a file outside the working directory.
pub const OUTSIDE_PREFIX: &str = ".faasm/outside/";
/// Reserved member: the input files that are uploaded only when a rank reads them; see
/// [`LazyBundleFile`].
pub const LAZY_FILES: &str = ".faasm/late";
/// Reserved member of the output: the NUL-terminated paths of the input files that ranks removed.
pub const REMOVED: &str = ".faasm/removed";
/// Reserved member of the output: the call output of rank 0. A client sends an empty one to request
/// this member and [`REMOVED`] together with the files.
pub const OUTPUT: &str = ".faasm/output";
/// Minimum and maximum space reserved for [`OMITTED`], including its header, in bytes.
const OMITTED_CAPACITY: (u64, u64) = (16 << 10, 1 << 20);
/// Maximum size of the environment, in bytes.
pub const MAX_ENVIRONMENT: usize = 64 << 10;
/// Upper bound on a member's header and padding, in bytes, unless it has a long name.
pub const MEMBER_OVERHEAD: u64 = 2 * BLOCK as u64;
/// Maximum number of files in a bundle. It allows for several ranks that each write thousands.
pub const MAX_FILES: usize = 250_000;
/// Maximum number of input files of a job.
pub const MAX_INPUT_FILES: usize = 200_000;
/// Maximum length of a path, in bytes.
pub const MAX_PATH: usize = 1024;
/// Maximum length of a symbolic link's target, in bytes, as in a file tree.
const MAX_TARGET: usize = 4_096;
/// Maximum number of bytes by which holes and hard links may expand a bundle, whose files are held
/// in memory.
const MAX_EXPANSION: u64 = 64 << 20;
const BLOCK: usize = tar_core::HEADER_SIZE;

/// Removes `.` and repeated slashes from a path, and resolves `..` without going above the root.
/// Returns `None` if the path is too long or contains a NUL.
pub fn normalize_path(path: &str) -> Option<String> {
    if path.len() > MAX_PATH || path.contains('\0') {
        return None;
    }
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    Some(parts.join("/"))
}

/// Whether a member with this normalized path carries metadata.
pub fn is_reserved(path: &str) -> bool {
    path.starts_with(".faasm/") || [STDIN, ENVIRONMENT, OMITTED].contains(&path)
}

/// The permissions of a file for which none are given.
pub const DEFAULT_MODE: u32 = 0o644;

/// A file, directory or symbolic link in a bundle.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BundleMember {
    /// The path of a directory ends with a slash.
    pub path: String,
    pub content: Bytes,
    /// POSIX permission bits.
    pub mode: u32,
    /// The target, if this is a symbolic link.
    pub target: Option<String>,
}

/// Appends a file, or a directory if the path ends with a slash.
pub fn append(archive: &mut Vec<u8>, path: &str, content: &[u8]) {
    append_with_mode(archive, path, content, DEFAULT_MODE);
}

/// Like [`append`], with explicit permissions.
pub fn append_with_mode(archive: &mut Vec<u8>, path: &str, content: &[u8], mode: u32) {
    let kind = if path.ends_with('/') { TarKind::Directory } else { TarKind::File };
    append_member(archive, path, (kind, mode), content);
}

/// Appends a symbolic link. Older readers skip it.
pub fn append_link(archive: &mut Vec<u8>, path: &str, target: &str) {
    append_member(archive, path, (TarKind::Link(target.to_owned()), 0o777), b"");
}

/// The metadata of an input file that is uploaded lazily.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LazyBundleFile {
    pub path: String,
    pub size: u64,
    pub mode: u32,
}

/// The last entry of [`LAZY_FILES`] if small files are packed by
/// [`LazyFilePacker`](crate::jobs::lazy_upload::LazyFilePacker). Its size is impossible, so older nodes
/// skip it and request each file separately.
pub fn packing_marker() -> LazyBundleFile {
    LazyBundleFile { path: ".faasm/together".to_owned(), size: u64::MAX, mode: 0 }
}

/// Encodes [`LAZY_FILES`]: for each file its size, octal mode and path, terminated by a NUL.
pub fn encode_lazy_files(files: &[LazyBundleFile]) -> Vec<u8> {
    let texts: Vec<_> =
        files.iter().map(|file| format!("{} {:o} {}", file.size, file.mode, file.path)).collect();
    encode_strings(texts.iter().map(String::as_str))
}

/// Decodes [`LAZY_FILES`], or returns `None` if it is malformed.
pub fn decode_lazy_files(content: &[u8]) -> Option<Vec<LazyBundleFile>> {
    let read = |text: &str| {
        let mut parts = text.splitn(3, ' ');
        let (size, mode, path) = (parts.next()?, parts.next()?, parts.next()?);
        let mode = u32::from_str_radix(mode, 8).ok()? & 0o7777;
        let path = normalize_path(path).filter(|path| !path.is_empty())?;
        Some(LazyBundleFile { path, size: size.parse().ok()?, mode })
    };
    decode_strings(content).map(read).collect()
}

/// Decodes [`ENVIRONMENT`], skipping invalid entries.
pub fn decode_environment(content: &[u8]) -> Vec<String> {
    let content = &content[..content.len().min(MAX_ENVIRONMENT)];
    let entries = decode_strings(content).filter(|text| text.find('=').is_some_and(|at| at > 0));
    entries.map(str::to_owned).collect()
}

/// Decodes NUL-terminated strings, as in [`WORKING_DIRECTORY`] and [`REMOVED`].
pub fn decode_strings(content: &[u8]) -> impl Iterator<Item = &str> {
    let texts = content.split(|byte| *byte == 0).filter_map(|text| std::str::from_utf8(text).ok());
    texts.filter(|text| !text.is_empty())
}

/// Encodes strings with a NUL after each.
pub fn encode_strings<'t>(texts: impl IntoIterator<Item = &'t str>) -> Vec<u8> {
    texts.into_iter().flat_map(|text| text.bytes().chain([0])).collect()
}

/// The space to reserve for [`OMITTED`] in an archive of at most `max` bytes.
pub fn omitted_capacity(max: u64) -> u64 {
    (max / 16).clamp(OMITTED_CAPACITY.0, OMITTED_CAPACITY.1)
}

/// Encodes [`OMITTED`]: as many paths as fit into `capacity`, followed by a count of the rest.
pub fn encode_omitted(paths: &[impl AsRef<str>], capacity: u64) -> Vec<u8> {
    let capacity = usize::try_from(capacity).unwrap_or(usize::MAX);
    let mut text = String::new();
    for (listed, path) in paths.iter().map(AsRef::as_ref).enumerate() {
        if text.len() + path.len() + 2 * BLOCK + 100 > capacity {
            text.push_str(&format!("and {} more\n", paths.len() - listed));
            break;
        }
        text.push_str(path);
        text.push('\n');
    }
    text.into_bytes()
}

/// Appends the end-of-archive marker.
pub fn finish(archive: &mut Vec<u8>) {
    archive.extend_from_slice(&faasm_tar::END);
}

/// Writes the GNU format, because released clients do not read pax headers in a bundle.
fn append_member(archive: &mut Vec<u8>, path: &str, (kind, mode): (TarKind, u32), content: &[u8]) {
    let size = content.len() as u64;
    archive.extend(TarMember { path: path.to_owned(), kind, mode, size, modified: 0 }.gnu_header());
    archive.extend_from_slice(content);
    archive.resize(archive.len() + faasm_tar::padding(size), 0);
}

/// The paths and contents of a bundle's files and directories, without symbolic links. The path of
/// a directory ends with a slash.
pub fn files(bundle: &Bytes) -> Result<Vec<(String, Bytes)>, &'static str> {
    let files = members(bundle)?.into_iter().filter(|member| member.target.is_none());
    Ok(files.map(|member| (member.path, member.content)).collect())
}

/// The files, directories and symbolic links of a bundle. A hard link becomes a copy. As in tar,
/// the last member with a path wins, except for reserved members, which a user's file must not
/// replace.
pub fn members(bundle: &Bytes) -> Result<Vec<BundleMember>, &'static str> {
    let archive = bundle.strip_prefix(MAGIC).ok_or("the bundle header is missing")?;
    let mut reader = TarReader::default();
    reader.feed(bundle.slice_ref(archive));
    reader.close();
    let (mut found, mut index) = (Vec::<BundleMember>::new(), HashMap::<String, usize>::new());
    let mut expansion = MAX_EXPANSION;
    while let Some(TarEvent::Member(member)) = next_event(&mut reader)? {
        let content = read_content(&mut reader, member.size, &mut expansion)?;
        let mut path = normalize_path(&member.path)
            .ok_or("a path is longer than 1,024 bytes or contains a NUL")?;
        let (content, mode, target) = match member.kind {
            TarKind::Special => continue,
            // The root always exists.
            TarKind::Directory if path.is_empty() => continue,
            _ if path.is_empty() => return Err("a file has an empty path"),
            TarKind::Directory => {
                path.push('/');
                (content, member.mode, None)
            }
            TarKind::File => (content, member.mode, None),
            TarKind::Link(target) if target.len() > MAX_TARGET => {
                return Err("the target of a link is longer than 4,096 bytes");
            }
            TarKind::Link(target) => (content, member.mode, Some(target)),
            TarKind::HardLink(target) => {
                let earlier =
                    normalize_path(&target).and_then(|target| found.get(*index.get(&target)?));
                let earlier =
                    earlier.ok_or("the target of a hard link is missing from the archive")?;
                if earlier.path != path {
                    expand(&mut expansion, earlier.content.len() as u64)?;
                }
                (earlier.content.clone(), earlier.mode, earlier.target.clone())
            }
        };
        let member = BundleMember { path, content, mode, target };
        match index.get(&member.path).and_then(|at| found.get_mut(*at)) {
            Some(earlier) if !is_reserved(&member.path) => *earlier = member,
            _ => {
                index.insert(member.path.clone(), found.len());
                found.push(member);
            }
        }
        if found.len() > MAX_FILES {
            return Err("the archive has too many files");
        }
    }
    Ok(found)
}

/// A bundle arrives whole, so its end-of-archive marker is optional.
fn next_event(reader: &mut TarReader) -> Result<Option<TarEvent>, &'static str> {
    match reader.next_event() {
        Ok(event) => Ok(event),
        Err(TarError::MissingEnd) => Ok(None),
        Err(TarError::Truncated) => Err("the archive is truncated"),
        Err(TarError::Compressed(_)) => Err("the archive is compressed; send a plain tar archive"),
        Err(TarError::Damaged(_)) => Err("the archive is damaged or not a tar archive"),
        Err(TarError::NotUtf8(_)) => Err("a name is not valid UTF-8"),
    }
}

/// Reads the content of a member: a view of the bundle, unless the member is sparse.
fn read_content(
    reader: &mut TarReader,
    size: u64,
    expansion: &mut u64,
) -> Result<Bytes, &'static str> {
    let mut content = Vec::new();
    while (content.len() as u64) < size {
        match next_event(reader)? {
            Some(TarEvent::Bytes(bytes)) if bytes.len() as u64 == size => return Ok(bytes),
            Some(TarEvent::Bytes(bytes)) => content.extend_from_slice(&bytes),
            Some(TarEvent::Hole(len)) => {
                expand(expansion, len)?;
                content.resize(content.len() + len as usize, 0);
            }
            _ => return Err("the archive is truncated"),
        }
    }
    Ok(content.into())
}

fn expand(budget: &mut u64, len: u64) -> Result<(), &'static str> {
    let error = "holes and hard links expand the archive by more than 64 MiB";
    *budget = budget.checked_sub(len).ok_or(error)?;
    Ok(())
}

/// The length of the stdin in a job's input.
pub fn stdin_len(input: &Bytes) -> u64 {
    let Ok(members) = members(input) else { return input.len() as u64 };
    members.iter().find(|member| member.path == STDIN).map_or(0, |it| it.content.len() as u64)
}

/// Strips a bundle down to the metadata that ranks need, and the stdin for rank 0. Input that is
/// not a bundle goes only to rank 0.
pub fn without_files(bundle: &Bytes, is_rank_zero: bool) -> Bytes {
    let Ok(members) = members(bundle) else {
        return if is_rank_zero { bundle.clone() } else { Bytes::new() };
    };
    let mut rest = MAGIC.to_vec();
    let metadata = [ENVIRONMENT, WORKING_DIRECTORY, OUTPUT];
    for member in members {
        if metadata.contains(&member.path.as_str()) || (is_rank_zero && member.path == STDIN) {
            append(&mut rest, &member.path, &member.content);
        }
    }
    finish(&mut rest);
    rest.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bundle_round_trips() {
        let long = format!("{}/file", "subdir".repeat(30));
        let mut bundle = MAGIC.to_vec();
        for (path, content) in [("in.lj", &b"a"[..]), ("pots/./../x", &[7; 1000]), (&long, b"")] {
            append(&mut bundle, path, content);
        }
        ["./", "./empty/"].into_iter().for_each(|dir| append(&mut bundle, dir, b""));
        finish(&mut bundle);
        let bundle = Bytes::from(bundle);
        let found = files(&bundle).unwrap();
        let paths: Vec<&str> = found.iter().map(|(path, _)| path.as_str()).collect();
        assert_eq!(paths, ["in.lj", "x", &long, "empty/"]);
        assert_eq!(found[1].1, vec![7; 1000]);
        let plain = Bytes::from_static(b"typed");
        assert_eq!(
            (without_files(&plain, true), without_files(&plain, false)),
            (plain, Bytes::new())
        );
        let mut typed = bundle.slice(..bundle.len() - 2 * BLOCK).to_vec();
        append(&mut typed, STDIN, b"typed");
        let typed = Bytes::from(typed);
        assert_eq!(files(&without_files(&typed, true)).unwrap().len(), 1);
        assert_eq!(files(&without_files(&typed, false)).unwrap().len(), 0);
        for end in (MAGIC.len() + 1..bundle.len()).step_by(97) {
            // The result does not matter, as long as it terminates.
            let _ = files(&bundle.slice(..end));
        }
    }

    #[test]
    fn links_and_modes_are_kept() {
        let (mut bundle, long) = (MAGIC.to_vec(), "t".repeat(300));
        append_link(&mut bundle, "latest", "run-7");
        append_link(&mut bundle, &format!("{long}/x"), &long);
        append_with_mode(&mut bundle, "plot.sh", b"#!", 0o755);
        finish(&mut bundle);
        let bundle = Bytes::from(bundle);
        let found = members(&bundle).unwrap();
        let targets: Vec<_> = found.iter().map(|member| member.target.as_deref()).collect();
        assert_eq!(targets, [Some("run-7"), Some(&*long), None]);
        assert_eq!((found[2].mode, files(&bundle).unwrap().len()), (0o755, 1));
    }

    #[test]
    fn invalid_environment_entries_are_skipped() {
        let content = b"A=1\0B=x=y\0=none\0none\0\xff=1\0C=\0";
        assert_eq!(decode_environment(content), ["A=1", "B=x=y", "C="]);
        assert!(decode_environment(&vec![b'='; MAX_ENVIRONMENT + 1]).is_empty());
    }

    #[test]
    fn paths_stay_below_the_root() {
        assert_eq!(normalize_path("/../../a//b/./c/..").unwrap(), "a/b");
        assert_eq!(normalize_path("..").unwrap(), "");
        assert_eq!(normalize_path("a\0b"), None);
        assert_eq!(normalize_path(&"a".repeat(MAX_PATH + 1)), None);
    }
}
