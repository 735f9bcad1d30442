//! Uses stdin as the input of a call for which no input is given.
//!
//! A pipe into this command is read to end of file. However, stdin may also be inherited from an
//! enclosing script, where it can stay open and idle forever, or hold the lines of a `while read`
//! loop. Such a script must neither hang nor lose its lines.

use std::fs::{self, File, Metadata};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{ioctl_fionread, retry_on_intr};

use crate::cli::progress::Progress;
use crate::cli::{input, out};

/// How long the parent program gets to start writing. Every call from a script whose stdin stays
/// open is delayed by this much.
const FIRST_BYTE: Duration = Duration::from_millis(250);
/// How long an inherited stdin gets to reach end of file, once it has data or a known writer.
const SHARED_END: Duration = Duration::from_secs(2);
/// After this time, the command reports that it is waiting for stdin, even without a terminal.
const SILENT: Duration = Duration::from_secs(3);
const LOOK: Duration = Duration::from_millis(20);
/// In bytes. Because pages can be partly filled, the writer may already block at half of this.
const PIPE: usize = 64 << 10;
/// Programs that only pass their stdin on to the command that they run.
const WRAPPERS: [&str; 6] = ["timeout", "time", "sudo", "doas", "strace", "perf"];

/// Reads the input from stdin; `None` if stdin is open but does not seem to be intended for this
/// command. A pipe that is intended for it may be idle for up to `idle_timeout`.
pub fn read(patience: Duration) -> io::Result<Option<Vec<u8>>> {
    let mut stdin = input::stdin()?;
    let about = stdin.metadata()?;
    if about.is_file() && stdin.stream_position()? == 0 {
        let bytes = input::read(&stdin);
        stdin.rewind()?;
        return bytes.map(Some);
    }
    // A terminal, /dev/null, or a file that a script has partly read.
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
        out::note("faasm: waiting for input on stdin; use `--input ''` to ignore stdin");
    }
    let bytes = input::read_stream(progress.reader(TimedPipe { pipe: &stdin, patience }))?;
    if is_shared && bytes.len() <= PIPE {
        // A socket or another user's pipe cannot be reopened, so its data stays consumed.
        let _kept = put_back(&bytes);
    }
    Ok(Some(bytes))
}

/// Whether one of `events` occurs, or all writers close the pipe, within `time`.
fn wait(pipe: &File, events: PollFlags, time: Duration) -> io::Result<bool> {
    let time = Timespec::try_from(time).map_err(io::Error::other)?;
    Ok(retry_on_intr(|| poll(&mut [PollFd::new(pipe, events)], Some(&time)))? > 0)
}

/// Waits, without reading, until the writer has finished or would block.
fn ends_or_fills(pipe: &File) -> io::Result<bool> {
    let until = Instant::now() + SHARED_END;
    while Instant::now() < until {
        if wait(pipe, PollFlags::RDHUP, LOOK)? || ioctl_fionread(pipe)? >= PIPE as u64 / 2 {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Writes the data back into the pipe for its next reader.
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

/// Whether the pipe is the stdout of some process, as in `slow | faasm invoke`.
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
            "no data received for {:?} (`--input-file -` waits for end of file)",
            self.patience
        )))
    }
}
