//! Stdin as the input of a call that names none.
//!
//! A pipe into this command is read to its end. But stdin may also be that of the script around it:
//! open and silent for ever, or the list of a `while read` loop. Such a script must neither hang nor
//! lose its lines.

use std::fs::{self, File, Metadata};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{ioctl_fionread, retry_on_intr};

use crate::cli::progress::Progress;
use crate::cli::{input, out};

/// Time for a program that started this one to begin writing. Each call from a script whose stdin
/// stays open takes this much longer.
const FIRST_BYTE: Duration = Duration::from_millis(250);
/// Time for the stdin of a script to end, once it has bytes or a command feeds it.
const SHARED_END: Duration = Duration::from_secs(2);
/// After this time a silent pipe is named as what the command waits for, also off a terminal.
const SILENT: Duration = Duration::from_secs(3);
/// Between two looks at how full a pipe is.
const LOOK: Duration = Duration::from_millis(20);
/// What a pipe holds, in bytes. With half of it, in pages that are not full, its writer may block.
const PIPE: usize = 64 << 10;
/// Programs that only hand their stdin on to the command that they run.
const WRAPPERS: [&str; 6] = ["timeout", "time", "sudo", "doas", "strace", "perf"];

/// The input on stdin; `None` if stdin is open, but does not look meant for this command. A pipe that
/// is meant for it may be silent for `patience`.
pub fn read(patience: Duration) -> io::Result<Option<Vec<u8>>> {
    let mut stdin = input::stdin()?;
    let about = stdin.metadata()?;
    if about.is_file() && stdin.stream_position()? == 0 {
        let bytes = input::read(&stdin);
        stdin.rewind()?;
        return bytes.map(Some);
    }
    // A terminal, /dev/null, or a file that a script is in the middle of.
    if !about.file_type().is_fifo() && !about.file_type().is_socket() {
        return Ok(Some(Vec::new()));
    }
    let progress = Progress::bytes("reading the input from stdin", 0);
    let is_shared = is_parents(&about);
    let is_fed = wait(&stdin, PollFlags::IN, FIRST_BYTE)? || is_a_stdout(&about);
    if !is_fed || is_shared && !ends_or_fills(&stdin)? {
        return Ok(None);
    }
    if !wait(&stdin, PollFlags::IN, SILENT.min(patience))? {
        out::note("faasm: waiting for the input on stdin; `--input ''` calls without it");
    }
    let bytes = input::read_stream(progress.reader(TimedPipe { pipe: &stdin, patience }))?;
    if is_shared && bytes.len() <= PIPE {
        // A socket, or the pipe of another user, cannot be opened again: it stays read.
        let _kept = put_back(&bytes);
    }
    Ok(Some(bytes))
}

/// Whether one of `events`, or the end of all writers, comes within `time`.
fn wait(pipe: &File, events: PollFlags, time: Duration) -> io::Result<bool> {
    let time = Timespec::try_from(time).map_err(io::Error::other)?;
    Ok(retry_on_intr(|| poll(&mut [PollFd::new(pipe, events)], Some(&time)))? > 0)
}

/// Waits, without reading, until the writer is done or can go on only if somebody reads.
fn ends_or_fills(pipe: &File) -> io::Result<bool> {
    let until = Instant::now() + SHARED_END;
    while Instant::now() < until {
        if wait(pipe, PollFlags::RDHUP, LOOK)? || ioctl_fionread(pipe)? >= PIPE as u64 / 2 {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Leaves what was read in the pipe for its next reader.
fn put_back(bytes: &[u8]) -> io::Result<()> {
    let mut options = File::options();
    options.write(true).custom_flags(libc::O_NONBLOCK).open("/proc/self/fd/0")?.write_all(bytes)
}

/// Whether the pipe is also the stdin of the script that started this command.
fn is_parents(pipe: &Metadata) -> bool {
    let mut process = Path::new("/proc").join(std::os::unix::process::parent_id().to_string());
    loop {
        let status = fs::read_to_string(process.join("status")).unwrap_or_default();
        let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name));
        match (field("Name:\t"), field("PPid:\t")) {
            (Some(name), Some(parent)) if WRAPPERS.contains(&name) => process.set_file_name(parent),
            _ => return is_same(&process.join("fd/0"), pipe),
        }
    }
}

/// Whether some command prints into the pipe, as in `slow | faasm invoke`.
fn is_a_stdout(pipe: &Metadata) -> bool {
    let mut processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    // One socket is often both stdin and stdout.
    pipe.file_type().is_fifo() && processes.any(|entry| is_same(&entry.path().join("fd/1"), pipe))
}

fn is_same(descriptor: &Path, pipe: &Metadata) -> bool {
    fs::metadata(descriptor)
        .is_ok_and(|about| about.dev() == pipe.dev() && about.ino() == pipe.ino())
}

/// A pipe whose reads have a deadline.
struct TimedPipe<'a> {
    pipe: &'a File,
    patience: Duration,
}

impl Read for TimedPipe<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if wait(self.pipe, PollFlags::IN, self.patience)? {
            return self.pipe.read(into);
        }
        Err(io::Error::other(format!(
            "it is open, but nothing came for {:?}: `--input-file -` waits for its end",
            self.patience
        )))
    }
}
