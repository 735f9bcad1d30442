//! The output of a job's ranks. It is merged in whole lines, stored as the job's log, and streamed
//! to followers while the job runs.
//!
//! An unterminated line is shown once the other ranks have been quiet for a moment, because it may
//! be a prompt or a progress bar.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_calls::accounts::UserAccount;
use faasm_calls::budget::{OutputBudget, OutputShare};
use faasm_util::clock;
use faasm_util::plural::counted;
use parking_lot::Mutex;
use rkyv::{Archive, Deserialize, Serialize};
use tokio::sync::Notify;

/// Longer lines are split, in bytes.
const MAX_LINE_BYTES: usize = 8 << 10;
/// The size limit of a job's log.
const MAX_LOG_BYTES: u64 = 64 << 20;
/// The limit of the output beyond the log that is buffered for followers.
const MAX_OVERFLOW_BYTES: usize = if cfg!(test) { 1 << 20 } else { 64 << 20 };
/// Memory is reserved from the budget in steps of this many bytes.
const RESERVATION_STEP: usize = 1 << 20;
/// How long an unterminated line waits for its newline while no other rank writes.
const PARTIAL_LINE_DELAY: Duration = Duration::from_millis(100);
/// The same delay, if showing the line would interrupt another rank's.
const INTERRUPTING_LINE_DELAY: Duration = Duration::from_secs(1);

/// Merges the output of ranks line by line, so that no line mixes two ranks.
#[derive(Debug, Default)]
pub struct LineMerger {
    tag: bool,
    partial: HashMap<u32, PartialLine>,
    /// Set if the last emitted line is unterminated.
    open: Option<OpenLine>,
    /// The rank that wrote last, and when.
    last_write: Option<(u32, Instant)>,
    /// When any other rank last wrote.
    last_other_write: Option<Instant>,
}

/// The start of a line that has not been emitted.
#[derive(Debug)]
struct PartialLine {
    text: Vec<u8>,
    since: Instant,
}

/// A line that was emitted without its newline.
#[derive(Archive, Serialize, Deserialize, Debug, Clone, Copy, PartialEq, Eq)]
enum OpenLine {
    /// This rank may continue it.
    Active(u32),
    /// Its rank has terminated.
    Abandoned,
}

impl LineMerger {
    /// With `tag`, each line is prefixed with its rank.
    pub fn new(tag: bool) -> Self {
        Self { tag, ..Self::default() }
    }

    /// Adds a rank's output, and appends the lines that it completes to `into`.
    pub fn write(&mut self, rank: u32, text: &[u8], now: Instant, into: &mut Vec<u8>) {
        if text.is_empty() {
            return;
        }
        if let Some((_, at)) = self.last_write.filter(|(last, _)| *last != rank) {
            self.last_other_write = Some(at);
        }
        self.last_write = Some((rank, now));
        let mut text = text;
        if self.open == Some(OpenLine::Active(rank)) {
            let end = text.iter().position(|byte| *byte == b'\n').map(|at| at + 1);
            let (rest, remainder) = text.split_at(end.unwrap_or(text.len()));
            into.extend_from_slice(rest);
            if end.is_none() {
                return;
            }
            (self.open, text) = (None, remainder);
        }
        let previous = self.partial.remove(&rank);
        let (mut line, mut since) = previous.map_or((Vec::new(), now), |old| (old.text, old.since));
        for part in text.split_inclusive(|byte| *byte == b'\n') {
            for chunk in part.chunks(MAX_LINE_BYTES) {
                line.extend_from_slice(chunk);
                if line.ends_with(b"\n") || line.len() >= MAX_LINE_BYTES {
                    self.emit(&line, rank, into);
                    if self.tag && !line.ends_with(b"\n") {
                        into.push(b'\n');
                    }
                    line.clear();
                    since = now;
                }
            }
        }
        if !line.is_empty() {
            self.partial.insert(rank, PartialLine { text: line, since });
        }
    }

    /// Emits the partial line of a terminated rank. It stays unterminated unless more output
    /// follows.
    pub fn finish_rank(&mut self, rank: u32, into: &mut Vec<u8>) {
        self.emit_partial(rank, into);
        if self.open == Some(OpenLine::Active(rank)) {
            self.open = Some(OpenLine::Abandoned);
            // Consumers of tagged output expect whole lines.
            if self.tag {
                self.end_line(into);
            }
        }
    }

    /// Terminates the open line, if any, before other output.
    fn end_line(&mut self, into: &mut Vec<u8>) {
        if self.open.take().is_some() {
            into.push(b'\n');
        }
    }

    /// The rank whose partial line is shown next, and when.
    fn next_partial(&self) -> Option<(u32, Instant)> {
        let due = |(rank, line): (&u32, &PartialLine)| {
            let breaks = matches!(self.open, Some(OpenLine::Active(_)));
            let own =
                line.since + if breaks { INTERRUPTING_LINE_DELAY } else { PARTIAL_LINE_DELAY };
            let others = match self.last_write {
                Some((last, at)) if last != *rank => Some(at),
                _ => self.last_other_write,
            };
            (others.map_or(own, |at| own.max(at + PARTIAL_LINE_DELAY)), line.since, *rank)
        };
        self.partial.iter().map(due).min().map(|(at, _, rank)| (rank, at))
    }

    /// When the next partial line is due to be shown.
    pub fn due(&self) -> Option<Instant> {
        self.next_partial().map(|(_, at)| at)
    }

    /// Appends a partial line to `into`, if one is due.
    pub fn flush_due(&mut self, now: Instant, into: &mut Vec<u8>) {
        if let Some((rank, _)) = self.next_partial().filter(|(_, at)| *at <= now) {
            self.emit_partial(rank, into);
        }
    }

    fn emit_partial(&mut self, rank: u32, into: &mut Vec<u8>) {
        if let Some(line) = self.partial.remove(&rank) {
            self.emit(&line.text, rank, into);
            self.open = Some(OpenLine::Active(rank));
        }
    }

    fn emit(&mut self, line: &[u8], rank: u32, into: &mut Vec<u8>) {
        self.end_line(into);
        if self.tag {
            into.extend_from_slice(format!("[{rank}] ").as_bytes());
        }
        into.extend_from_slice(line);
    }
}

/// The output of one job.
pub struct JobOutput {
    text: Mutex<OutputBuffers>,
    changed: Notify,
    budget: Arc<OutputBudget>,
    user: Arc<UserAccount>,
    bytes_per_rank: u64,
    ranks: AtomicU64,
}

#[derive(Default)]
struct OutputBuffers {
    merger: LineMerger,
    /// The start of the output, which becomes the job's log.
    log: Vec<u8>,
    /// Output beyond the log, buffered for followers.
    overflow: VecDeque<u8>,
    /// The offset of `overflow` in the whole output.
    overflow_offset: usize,
    /// The highest offset that a follower has reached.
    read_offset: usize,
    has_follower: bool,
    /// Bytes dropped since the last notice.
    dropped: usize,
    shares: Vec<OutputShare>,
    is_log_full: bool,
    is_closed: bool,
}

/// A [`JobOutput`] in a checkpoint, apart from its log.
#[derive(Archive, Serialize, Deserialize)]
pub struct SavedJobOutput {
    partial: Vec<(u32, Vec<u8>)>,
    open: Option<OpenLine>,
    pub is_log_full: bool,
    /// The bytes beyond the log that no follower had read.
    dropped: u64,
}

impl JobOutput {
    /// The log holds `bytes_per_rank` for each rank, up to [`MAX_LOG_BYTES`] in total.
    pub fn new(
        tag: bool,
        ranks: u32,
        bytes_per_rank: u64,
        budget: Arc<OutputBudget>,
        user: Arc<UserAccount>,
    ) -> Self {
        let ranks = AtomicU64::new(ranks.into());
        let text = Mutex::new(OutputBuffers { merger: LineMerger::new(tag), ..Default::default() });
        Self { text, changed: Notify::new(), budget, user, bytes_per_rank, ranks }
    }

    /// Also returns the log.
    pub fn save(&self) -> (SavedJobOutput, Bytes) {
        let OutputBuffers {
            merger,
            log,
            overflow,
            overflow_offset,
            read_offset,
            has_follower: _,
            dropped,
            shares: _,
            is_log_full,
            is_closed: _,
        } = &*self.text.lock();
        let LineMerger { tag: _, partial, open, last_write: _, last_other_write: _ } = merger;
        let partial = partial.iter().map(|(rank, line)| (*rank, line.text.clone())).collect();
        let unread = overflow.len().saturating_sub(read_offset.saturating_sub(*overflow_offset));
        let (open, is_log_full, dropped) = (*open, *is_log_full, (dropped + unread) as u64);
        (SavedJobOutput { partial, open, is_log_full, dropped }, log.clone().into())
    }

    /// Fills an unused output. Returns `false` if the memory budget is exhausted.
    pub fn restore(&self, saved: SavedJobOutput, log: &[u8]) -> bool {
        let SavedJobOutput { partial, open, is_log_full, dropped } = saved;
        let (text, since) = (&mut *self.text.lock(), clock::now());
        if !self.try_reserve(text, log.len()) {
            return false;
        }
        let partial = partial.into_iter().map(|(rank, text)| (rank, PartialLine { text, since }));
        (text.merger.partial, text.merger.open) = (partial.collect(), open);
        (text.log, text.is_log_full, text.dropped) = (log.to_vec(), is_log_full, dropped as usize);
        text.overflow_offset = if is_log_full { log.len() } else { 0 };
        true
    }

    /// Buffers the output beyond the log for a follower that has yet to connect.
    pub fn expect_follower(&self) {
        self.text.lock().has_follower = true;
    }

    /// The bytes beyond the log that no follower has read, and the offset that followers reached.
    pub fn backlog(&self) -> (usize, usize) {
        let text = self.text.lock();
        let read = text.read_offset.saturating_sub(text.overflow_offset);
        (text.overflow.len().saturating_sub(read), text.read_offset)
    }

    /// Enlarges the log for spawned ranks.
    pub fn add_ranks(&self, count: u32) {
        self.ranks.fetch_add(count.into(), Ordering::Relaxed);
    }

    fn max_log_bytes(&self) -> usize {
        let ranks = self.ranks.load(Ordering::Relaxed);
        self.bytes_per_rank.saturating_mul(ranks).min(MAX_LOG_BYTES) as usize
    }

    pub fn write(&self, rank: u32, text: &[u8]) {
        self.add(|merger, into| merger.write(rank, text, clock::now(), into));
    }

    pub fn finish_rank(&self, rank: u32) {
        self.add(|merger, into| merger.finish_rank(rank, into));
    }

    /// Adds a line from the runtime itself.
    pub fn write_notice(&self, line: &str) {
        self.add(|merger, into| {
            merger.end_line(into);
            into.extend_from_slice(format!("faasm: {line}\n").as_bytes());
        });
    }

    fn add(&self, write: impl FnOnce(&mut LineMerger, &mut Vec<u8>)) {
        let mut lines = Vec::new();
        let mut text = self.text.lock();
        if text.is_closed {
            return;
        }
        write(&mut text.merger, &mut lines);
        self.store(&mut text, &lines);
        let has_changed = !lines.is_empty() || text.merger.due().is_some();
        drop(text);
        if has_changed {
            self.changed.notify_waiters();
        }
    }

    fn store(&self, text: &mut OutputBuffers, lines: &[u8]) {
        if lines.is_empty() {
            return;
        }
        if !text.is_log_full {
            let len = text.log.len() + lines.len();
            if len <= self.max_log_bytes() && self.try_reserve(text, len) {
                return text.log.extend_from_slice(lines);
            }
            (text.is_log_full, text.overflow_offset) = (true, text.log.len());
        }
        // Free capacity by dropping what a follower has already read.
        if text.overflow.len() + lines.len() > MAX_OVERFLOW_BYTES {
            let read =
                text.read_offset.saturating_sub(text.overflow_offset).min(text.overflow.len());
            text.overflow.drain(..read);
            text.overflow_offset += read;
        }
        let note = dropped_notice(text.dropped);
        let len = text.overflow.len() + note.len() + lines.len();
        if !text.has_follower
            || len > MAX_OVERFLOW_BYTES
            || !self.try_reserve(text, text.log.len() + len)
        {
            text.dropped += lines.len();
            return;
        }
        text.dropped = 0;
        text.overflow.extend(note.as_bytes());
        text.overflow.extend(lines);
    }

    /// Grows the memory reservation to `bytes`. Returns `false` if the budget is exhausted.
    fn try_reserve(&self, text: &mut OutputBuffers, bytes: usize) -> bool {
        while bytes > text.shares.len() * RESERVATION_STEP {
            let Ok(share) = self.budget.reserve(&self.user, RESERVATION_STEP) else { return false };
            text.shares.push(share);
        }
        true
    }

    /// Closes the output of a completed job, and returns its log.
    pub fn close(&self) -> Bytes {
        let mut text = self.text.lock();
        if !text.is_closed && text.dropped > 0 {
            let note = dropped_notice(std::mem::take(&mut text.dropped));
            text.overflow.extend(note.as_bytes());
        }
        text.is_closed = true;
        let mut log = text.log.clone();
        if text.is_log_full {
            let note = format!("faasm: output after these {} bytes is not kept\n", log.len());
            log.extend_from_slice(note.as_bytes());
        }
        drop(text);
        self.changed.notify_waiters();
        log.into()
    }

    /// Reads at most `max_bytes` from offset `from`. Also returns whether the output ends there.
    pub fn read(&self, from: usize, max_bytes: usize) -> (Bytes, bool) {
        let mut text = self.text.lock();
        if !text.is_closed {
            let mut lines = Vec::new();
            text.merger.flush_due(clock::now(), &mut lines);
            self.store(&mut text, &lines);
        }
        text.has_follower = true;
        text.read_offset =
            text.read_offset.max(from.min(text.overflow_offset + text.overflow.len()));
        if from < text.log.len() || !text.is_log_full {
            let rest = text.log.get(from..).unwrap_or_default();
            let part = rest.get(..max_bytes).unwrap_or(rest);
            let is_eof = text.is_closed && part.len() == rest.len() && text.overflow.is_empty();
            return (Bytes::copy_from_slice(part), is_eof);
        }
        let Some(skipped) = from.checked_sub(text.overflow_offset) else {
            let note = "faasm: a faster follower of this job has consumed the remaining output\n";
            return (Bytes::from_static(note.as_bytes()), true);
        };
        let rest = text.overflow.len().saturating_sub(skipped);
        let part = copy_range(&text.overflow, skipped, rest.min(max_bytes));
        let is_eof = text.is_closed && part.len() == rest;
        (part, is_eof)
    }

    /// Like [`Self::read`], but waits for data or the end of the output.
    pub async fn wait_and_read(&self, from: usize, max_bytes: usize) -> (Bytes, bool) {
        loop {
            let mut changed = std::pin::pin!(self.changed.notified());
            changed.as_mut().enable();
            let (part, is_eof) = self.read(from, max_bytes);
            if is_eof || !part.is_empty() {
                return (part, is_eof);
            }
            let due = self.text.lock().merger.due();
            match due {
                // Check again after new output, or when a partial line is due.
                Some(due) => drop(tokio::time::timeout_at(clock::at(due), changed).await),
                None => changed.await,
            }
        }
    }
}

/// The notice that replaces dropped bytes; empty if there are none.
fn dropped_notice(dropped: usize) -> String {
    match dropped {
        0 => String::new(),
        len => format!("faasm: dropped {} that no client read in time\n", counted(len, "byte")),
    }
}

fn copy_range(bytes: &VecDeque<u8>, from: usize, len: usize) -> Bytes {
    let (first, second) = bytes.as_slices();
    let mut part = Vec::with_capacity(len);
    let rest = first.get(from..).unwrap_or_default();
    part.extend_from_slice(rest.get(..len).unwrap_or(rest));
    let rest = second.get(from.saturating_sub(first.len())..).unwrap_or_default();
    let left = len - part.len();
    part.extend_from_slice(rest.get(..left).unwrap_or(rest));
    part.into()
}

#[cfg(test)]
mod tests {
    use faasm_types::id::Name;

    use super::*;

    fn output(tag: bool, bytes_per_rank: u64, budget: usize) -> JobOutput {
        let user = UserAccount::new(Name::new("a").unwrap(), 1, 0);
        JobOutput::new(
            tag,
            2,
            bytes_per_rank,
            OutputBudget::of(faasm_util::budget::ByteBudget::new(budget as u64)),
            user,
        )
    }

    fn all(output: &JobOutput) -> String {
        String::from_utf8(output.close().to_vec()).unwrap()
    }

    #[test]
    fn lines_of_ranks_are_whole_and_tagged_if_asked() {
        let tagged = output(true, 1000, 8 << 20);
        tagged.write(0, b"he");
        tagged.write(1, b"one\ntwo\nthr");
        tagged.write(0, b"llo\n");
        tagged.finish_rank(1);
        assert_eq!(all(&tagged), "[1] one\n[1] two\n[0] hello\n[1] thr\n");
        let plain = output(false, 1000, 8 << 20);
        plain.write(0, b"a");
        plain.write(1, b"b\n");
        plain.write(0, b"c\n");
        assert_eq!(all(&plain), "b\nac\n");
    }

    #[test]
    fn a_very_long_line_is_split() {
        let plain = output(false, 1 << 20, 8 << 20);
        plain.write(0, &vec![b'x'; 3 * MAX_LINE_BYTES + 1]);
        assert!(plain.read(0, usize::MAX).0.len() >= 3 * MAX_LINE_BYTES);
        plain.finish_rank(0);
        assert_eq!(all(&plain).len(), 3 * MAX_LINE_BYTES + 1, "nothing is added");
    }

    #[test]
    fn a_partial_line_is_shown_when_other_ranks_are_quiet() {
        let start = clock::now();
        let at = |ms| start + Duration::from_millis(ms);
        let (mut merger, mut seen) = (LineMerger::default(), Vec::new());
        merger.write(0, b"Steps? ", at(0), &mut seen);
        merger.write(1, b"ready\n", at(50), &mut seen);
        merger.flush_due(at(149), &mut seen);
        assert_eq!((&seen[..], merger.due()), (&b"ready\n"[..], Some(at(150))));
        merger.flush_due(at(150), &mut seen);
        merger.write(0, b".", at(160), &mut seen);
        merger.write(0, b".", at(161), &mut seen);
        assert_eq!((seen, merger.due()), (b"ready\nSteps? ..".to_vec(), None));
        // Whole lines of others end it; parts of their lines do after a longer while.
        let mut seen = Vec::new();
        merger.write(1, b"one\nt", at(200), &mut seen);
        merger.write(0, b"done", at(210), &mut seen);
        merger.flush_due(at(400), &mut seen);
        merger.flush_due(at(500), &mut seen);
        assert_eq!(seen, b"\none\nt");
        merger.flush_due(at(1200), &mut seen);
        assert_eq!((&seen[..], merger.due()), (&b"\none\nt"[..], Some(at(1210))));
        merger.finish_rank(1, &mut seen);
        merger.finish_rank(0, &mut seen);
        assert_eq!(seen, b"\none\nt\ndone");
    }

    #[test]
    fn a_continuous_progress_bar_is_shown() {
        let start = clock::now();
        let (mut merger, mut seen) = (LineMerger::new(true), Vec::new());
        for ms in (0..300).step_by(30) {
            let now = start + Duration::from_millis(ms);
            merger.write(2, format!("\r{ms}").as_bytes(), now, &mut seen);
            merger.flush_due(now, &mut seen);
        }
        merger.finish_rank(2, &mut seen);
        assert_eq!(seen, b"[2] \r0\r30\r60\r90\r120\r150\r180\r210\r240\r270\n");
    }

    #[test]
    fn a_follower_gets_output_beyond_the_log() {
        let output = output(false, 1000, 8 << 20);
        let line = [b'x'; 99].into_iter().chain([b'\n']).collect::<Vec<u8>>();
        let (mut text, mut written) = (Vec::new(), 0);
        assert!(output.read(0, 1).0.is_empty());
        while written < 3 * MAX_OVERFLOW_BYTES {
            for _ in 0..3_000 {
                output.write(0, &line);
                written += line.len();
            }
            while let (part, false) = output.read(text.len(), 1 << 20)
                && !part.is_empty()
            {
                text.extend_from_slice(&part);
            }
        }
        assert!(output.close().len() < 2100);
        assert!(text.len() == written && text.chunks(100).all(|part| part == line));
        assert!(output.read(text.len(), 1).1);
    }

    #[test]
    fn unread_output_is_replaced_by_a_notice() {
        let output = output(false, 5, 8 << 20);
        output.write(0, b"0123456789\n");
        let (none, is_eof) = output.read(0, 100);
        assert!(none.is_empty() && !is_eof);
        output.write(1, b"seen\n");
        output.close();
        let (text, is_eof) = output.read(0, 100);
        let note = "faasm: dropped 11 bytes that no client read in time\nseen\n";
        assert_eq!((&text[..], is_eof), (note.as_bytes(), true));
    }

    #[test]
    fn what_is_kept_is_bounded_by_the_job_and_by_the_users_budget() {
        for full in [output(false, 10, 8 << 20), output(false, 1 << 20, 4)] {
            (0..100).for_each(|_| full.write(0, b"some line\n"));
            let text = all(&full);
            assert!(text.len() < 100 && text.ends_with("is not kept\n"), "{text}");
        }
    }

    #[tokio::test]
    async fn a_follower_gets_all_output_in_order_and_then_eof() {
        let output = Arc::new(output(false, 1000, 8 << 20));
        let follower = tokio::spawn({
            let output = output.clone();
            async move {
                let (mut text, mut is_eof) = (Vec::new(), false);
                while !is_eof {
                    let (part, end) = output.wait_and_read(text.len(), 3).await;
                    text.extend_from_slice(&part);
                    is_eof = end;
                }
                text
            }
        });
        output.write(0, b"first\n");
        tokio::task::yield_now().await;
        output.write(1, b"second\n");
        output.close();
        output.write(1, b"too late\n");
        assert_eq!(follower.await.unwrap(), b"first\nsecond\n");
    }
}
