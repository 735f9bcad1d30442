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

use faasm_terminal::progress::Progress;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{ioctl_fionread, retry_on_intr};

use crate::{input, out};

/// How long the parent program gets to start writing. Every call from a script whose stdin stays
/// open is delayed by this much.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_millis(250);
/// How long an inherited stdin gets to reach end of file, once it has data or a known writer.
const INHERITED_EOF_TIMEOUT: Duration = Duration::from_secs(2);
/// After this time, the command reports that it is waiting for stdin, even without a terminal.
const IDLE_NOTICE_DELAY: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// In bytes. Because pages can be partly filled, the writer may already block at half of this.
const PIPE_CAPACITY: usize = 64 << 10;
/// Programs that only pass their stdin on to the command that they run.
const WRAPPERS: [&str; 6] = ["timeout", "time", "sudo", "doas", "strace", "perf"];

/// Reads the input from stdin; `None` if stdin is open but does not seem to be intended for this
/// command. A pipe that is intended for it may be idle for up to `idle_timeout`.
pub fn read(idle_timeout: Duration) -> io::Result<Option<Vec<u8>>> {
    let mut stdin = input::stdin()?;
    let metadata = stdin.metadata()?;
    if metadata.is_file() && stdin.stream_position()? == 0 {
        let bytes = input::read(&stdin);
        stdin.rewind()?;
        return bytes.map(Some);
    }
    // A terminal, /dev/null, or a file that a script has partly read.
    if !metadata.file_type().is_fifo() && !metadata.file_type().is_socket() {
        return Ok(Some(Vec::new()));
    }
    let progress = Progress::bytes("reading the input from stdin", 0);
    let is_shared = is_inherited(&metadata);
    let has_writer =
        wait(&stdin, PollFlags::IN, FIRST_BYTE_TIMEOUT)? || is_stdout_of_a_process(&metadata);
    if !has_writer || is_shared && !wait_until_closed_or_full(&stdin)? {
        return Ok(None);
    }
    if !wait(&stdin, PollFlags::IN, IDLE_NOTICE_DELAY.min(idle_timeout))? {
        out::note("faasm: waiting for input on stdin; use `--input ''` to ignore stdin");
    }
    let bytes = input::read_stream(progress.reader(TimedPipe { pipe: &stdin, idle_timeout }))?;
    if is_shared && bytes.len() <= PIPE_CAPACITY {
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
fn wait_until_closed_or_full(pipe: &File) -> io::Result<bool> {
    let deadline = Instant::now() + INHERITED_EOF_TIMEOUT;
    while Instant::now() < deadline {
        let is_closed = wait(pipe, PollFlags::RDHUP, POLL_INTERVAL)?;
        if is_closed || ioctl_fionread(pipe)? >= PIPE_CAPACITY as u64 / 2 {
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
fn is_inherited(pipe: &Metadata) -> bool {
    let mut process = Path::new("/proc").join(std::os::unix::process::parent_id().to_string());
    loop {
        let status = fs::read_to_string(process.join("status")).unwrap_or_default();
        let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name));
        match (field("Name:\t"), field("PPid:\t")) {
            (Some(name), Some(parent)) if WRAPPERS.contains(&name) => process.set_file_name(parent),
            _ => return is_same_file(&process.join("fd/0"), pipe),
        }
    }
}

/// Whether the pipe is the stdout of some process, as in `slow | faasm invoke`.
fn is_stdout_of_a_process(pipe: &Metadata) -> bool {
    let mut processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    // One socket is often both stdin and stdout.
    pipe.file_type().is_fifo()
        && processes.any(|entry| is_same_file(&entry.path().join("fd/1"), pipe))
}

fn is_same_file(descriptor: &Path, pipe: &Metadata) -> bool {
    fs::metadata(descriptor)
        .is_ok_and(|metadata| metadata.dev() == pipe.dev() && metadata.ino() == pipe.ino())
}

/// A pipe whose reads have a deadline.
struct TimedPipe<'a> {
    pipe: &'a File,
    idle_timeout: Duration,
}

impl Read for TimedPipe<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if wait(self.pipe, PollFlags::IN, self.idle_timeout)? {
            return self.pipe.read(buffer);
        }
        Err(io::Error::other(format!(
            "no data received for {:?} (`--input-file -` waits for end of file)",
            self.idle_timeout
        )))
    }
}
