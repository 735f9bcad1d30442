//! Progress indicators for slow operations. They are drawn on stderr if it is a terminal, and are
//! erased afterwards.

use std::io::{self, Read};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use faasm_util::plural::counted;
use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};
use parking_lot::Mutex;

/// The delay before an indicator appears, and the interval at which its text is refreshed.
const DELAY: Duration = Duration::from_secs(1);
const FRAME_INTERVAL: Duration = Duration::from_millis(100);

const SPINNER_TEMPLATE: &str = "{spinner:.cyan} {elapsed:.dim} {wide_msg}";
const STREAM_TEMPLATE: &str = "{spinner:.cyan} {elapsed:.dim} {msg} {bytes}, {bytes_per_sec}";
const TRANSFER_TEMPLATE: &str =
    "{spinner:.cyan} {msg} {wide_bar:.cyan} {bytes} of {total_bytes}, {eta} left";

static SCREEN: LazyLock<MultiProgress> = LazyLock::new(MultiProgress::new);
/// Held while a bar is added or removed, so that a finished bar never appears.
static SCREEN_LOCK: Mutex<()> = Mutex::new(());
/// Whether the cursor follows text on the same line, which a bar would overwrite.
static MID_LINE: AtomicBool = AtomicBool::new(false);
static ACTIVE_COUNT: AtomicUsize = AtomicUsize::new(0);

/// An operation in progress. The indicator is removed when the last clone is dropped.
#[derive(Debug, Clone)]
pub struct Progress(Arc<ProgressLine>);

#[derive(Debug)]
struct ProgressLine {
    bar: ProgressBar,
    /// Dropping it wakes the thread that waits to show the bar.
    _alive: SyncSender<()>,
}

impl Progress {
    /// Starts a spinner for an operation of unknown length.
    pub fn step(text: impl Into<String>) -> Self {
        Self::start(text.into(), SPINNER_TEMPLATE, || None)
    }

    /// Starts a spinner whose text `poll` may replace. `poll` is called once a second on another
    /// thread, and only if indicators are visible.
    pub fn polled(text: String, poll: impl Fn() -> Option<String> + Send + 'static) -> Self {
        Self::start(text, SPINNER_TEMPLATE, poll)
    }

    /// Starts a bar for a transfer of `total` bytes, which is 0 if unknown.
    pub fn bytes(text: impl Into<String>, total: u64) -> Self {
        let template = if total > 0 { TRANSFER_TEMPLATE } else { STREAM_TEMPLATE };
        let progress = Self::start(text.into(), template, || None);
        progress.0.bar.set_length(total);
        progress
    }

    fn start(
        text: String,
        template: &str,
        poll: impl Fn() -> Option<String> + Send + 'static,
    ) -> Self {
        let bar = ProgressBar::hidden().with_message(printable(&text));
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style);
        }
        let (alive, finished) = mpsc::sync_channel(0);
        // Only the main thread shows progress; background threads would disturb its output.
        if !SCREEN.is_hidden() && std::thread::current().name() == Some("main") {
            let bar = bar.clone();
            std::thread::spawn(move || show(&bar, &finished, poll));
        }
        ACTIVE_COUNT.fetch_add(1, Ordering::Relaxed);
        Self(Arc::new(ProgressLine { bar, _alive: alive }))
    }

    pub fn set_text(&self, text: impl AsRef<str>) {
        self.0.bar.set_message(printable(text.as_ref()));
    }

    pub fn advance(&self, bytes: u64) {
        self.0.bar.inc(bytes);
    }

    /// Wraps a reader so that reading advances the bar.
    pub fn reader<R: Read>(&self, from: R) -> CountedReader<R> {
        CountedReader { from, progress: self.clone() }
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        let _changing = SCREEN_LOCK.lock();
        self.bar.finish_and_clear();
        SCREEN.remove(&self.bar);
        ACTIVE_COUNT.fetch_sub(1, Ordering::Relaxed);
    }
}

fn show(bar: &ProgressBar, finished: &Receiver<()>, poll: impl Fn() -> Option<String>) {
    while finished.recv_timeout(DELAY) == Err(RecvTimeoutError::Timeout) {
        let changing = SCREEN_LOCK.lock();
        if bar.is_hidden() && !bar.is_finished() && !MID_LINE.load(Ordering::Relaxed) {
            SCREEN.add(bar.clone()).enable_steady_tick(FRAME_INTERVAL);
        }
        drop(changing);
        if let Some(text) = poll() {
            bar.set_message(printable(&text));
        }
    }
}

fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}

/// Whether no indicator is active.
pub fn is_idle() -> bool {
    ACTIVE_COUNT.load(Ordering::Relaxed) == 0
}

/// Hides all indicators from now on.
pub fn silence() {
    SCREEN.set_draw_target(ProgressDrawTarget::hidden());
}

/// Hides the indicators while `write` prints `bytes` to the terminal.
pub fn suspend<T>(bytes: &[u8], write: impl FnOnce() -> T) -> T {
    if let Some(last) = bytes.last() {
        MID_LINE.store(*last != b'\n', Ordering::Relaxed);
    }
    if is_idle() { write() } else { SCREEN.suspend(write) }
}

/// Whether the last line on the terminal lacks a newline.
pub fn is_mid_line() -> bool {
    MID_LINE.load(Ordering::Relaxed)
}

/// A reader that advances a [`Progress`], and keeps it on the screen.
pub struct CountedReader<R> {
    from: R,
    progress: Progress,
}

impl<R: Read> Read for CountedReader<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.from.read(into).inspect(|count| self.progress.advance(*count as u64))
    }
}

/// The progress of a transfer of several files.
pub struct FilesProgress {
    pub bytes: Progress,
    done: AtomicU64,
    files: u64,
}

impl FilesProgress {
    pub fn new(files: u64, bytes: u64) -> Self {
        let bytes = Progress::bytes(format!("0 of {}", counted(files, "file")), bytes);
        Self { bytes, done: AtomicU64::new(0), files }
    }

    /// Records transferred files and bytes.
    pub fn advance(&self, files: u64, bytes: u64) {
        self.bytes.advance(bytes);
        if files > 0 {
            let done = self.done.fetch_add(files, Ordering::Relaxed) + files;
            self.bytes.set_text(format!("{done} of {}", counted(self.files, "file")));
        }
    }
}
