//! The output of a job's ranks. It is merged in whole lines, stored as the job's log, and streamed
//! to followers while the job runs.
//!
//! An unterminated line is shown once the other ranks have been quiet for a moment, because it may
//! be a prompt or a progress bar.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::calls::accounts::UserAccount;
use crate::calls::budget::{OutputBudget, OutputShare};
use crate::clock;
use crate::plural::counted;

/// Longer lines are split, in bytes.
const LINE: usize = 8 << 10;
/// The size limit of a job's log.
const MOST: u64 = 64 << 20;
/// The limit of the output beyond the log that is buffered for followers.
const AHEAD: usize = if cfg!(test) { 1 << 20 } else { 64 << 20 };
/// Memory is reserved from the budget in steps of this many bytes.
const STEP: usize = 1 << 20;
/// How long an unterminated line waits for its newline while no other rank writes.
const SILENCE: Duration = Duration::from_millis(100);
/// The same delay, if showing the line would interrupt another rank's.
const LONG_SILENCE: Duration = Duration::from_secs(1);

/// Merges the output of ranks line by line, so that no line mixes two ranks.
#[derive(Debug, Default)]
pub struct LineMerger {
    tag: bool,
    partial: HashMap<u32, PartialLine>,
    /// Set if the last emitted line is unterminated.
    open: Option<OpenLine>,
    /// The rank that wrote last, and when.
    last: Option<(u32, Instant)>,
    /// When any other rank last wrote.
    other: Option<Instant>,
}

/// The start of a line that has not been emitted.
#[derive(Debug)]
struct PartialLine {
    text: Vec<u8>,
    since: Instant,
}

/// A line that was emitted without its newline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OpenLine {
    /// This rank may continue it.
    Of(u32),
    /// Its rank has terminated.
    Left,
}

impl LineMerger {
    /// With `tag`, each line is prefixed with its rank.
    pub fn new(tag: bool) -> Self {
        Self { tag, ..Self::default() }
    }

    /// Adds a rank's output, and appends the lines that it completes to `into`.
    pub fn wrote(&mut self, rank: u32, text: &[u8], now: Instant, into: &mut Vec<u8>) {
        if text.is_empty() {
            return;
        }
        if let Some((_, at)) = self.last.filter(|(last, _)| *last != rank) {
            self.other = Some(at);
        }
        self.last = Some((rank, now));
        let mut text = text;
        if self.open == Some(OpenLine::Of(rank)) {
            let end = text.iter().position(|byte| *byte == b'\n').map(|at| at + 1);
            let (rest, behind) = text.split_at(end.unwrap_or(text.len()));
            into.extend_from_slice(rest);
            if end.is_none() {
                return;
            }
            (self.open, text) = (None, behind);
        }
        let was = self.partial.remove(&rank);
        let (mut line, mut since) = was.map_or((Vec::new(), now), |was| (was.text, was.since));
        for part in text.split_inclusive(|byte| *byte == b'\n') {
            for piece in part.chunks(LINE) {
                line.extend_from_slice(piece);
                if line.ends_with(b"\n") || line.len() >= LINE {
                    self.put(&line, rank, into);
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
    pub fn ended(&mut self, rank: u32, into: &mut Vec<u8>) {
        if let Some(line) = self.partial.remove(&rank) {
            self.put(&line.text, rank, into);
            self.open = Some(OpenLine::Of(rank));
        }
        if self.open == Some(OpenLine::Of(rank)) {
            self.open = Some(OpenLine::Left);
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
    fn next(&self) -> Option<(u32, Instant)> {
        let due = |(rank, line): (&u32, &PartialLine)| {
            let breaks = matches!(self.open, Some(OpenLine::Of(_)));
            let own = line.since + if breaks { LONG_SILENCE } else { SILENCE };
            let others = match self.last {
                Some((last, at)) if last != *rank => Some(at),
                _ => self.other,
            };
            (others.map_or(own, |at| own.max(at + SILENCE)), line.since, *rank)
        };
        self.partial.iter().map(due).min().map(|(at, _, rank)| (rank, at))
    }

    /// When the next partial line is due to be shown.
    pub fn due(&self) -> Option<Instant> {
        self.next().map(|(_, at)| at)
    }

    /// Appends a partial line to `into`, if one is due.
    pub fn show(&mut self, now: Instant, into: &mut Vec<u8>) {
        let Some((rank, _)) = self.next().filter(|(_, at)| *at <= now) else { return };
        if let Some(line) = self.partial.remove(&rank) {
            self.put(&line.text, rank, into);
            self.open = Some(OpenLine::Of(rank));
        }
    }

    fn put(&mut self, line: &[u8], rank: u32, into: &mut Vec<u8>) {
        self.end_line(into);
        if self.tag {
            into.extend_from_slice(format!("[{rank}] ").as_bytes());
        }
        into.extend_from_slice(line);
    }
}

/// The output of one job.
pub struct JobOutput {
    text: Mutex<RankText>,
    more: Notify,
    budget: Arc<OutputBudget>,
    user: Arc<UserAccount>,
    most: usize,
}

#[derive(Default)]
struct RankText {
    merger: LineMerger,
    /// The start of the output, which becomes the job's log.
    kept: Vec<u8>,
    /// Output beyond the log, buffered for followers.
    late: VecDeque<u8>,
    /// The offset of `overflow` in the whole output.
    late_from: usize,
    /// The highest offset that a follower has reached.
    read: usize,
    followed: bool,
    /// Bytes dropped since the last notice.
    lost: usize,
    shares: Vec<OutputShare>,
    full: bool,
    over: bool,
}

impl JobOutput {
    /// The log holds `bytes_per_rank` for each rank, up to [`MOST`] in total.
    pub fn new(
        tag: bool,
        ranks: u32,
        each: u64,
        budget: Arc<OutputBudget>,
        user: Arc<UserAccount>,
    ) -> Self {
        let most = each.saturating_mul(u64::from(ranks)).min(MOST);
        let most = usize::try_from(most).unwrap_or(usize::MAX);
        let text = Mutex::new(RankText { merger: LineMerger::new(tag), ..RankText::default() });
        Self { text, more: Notify::new(), budget, user, most }
    }

    pub fn wrote(&self, rank: u32, text: &[u8]) {
        self.add(|merger, into| merger.wrote(rank, text, clock::now(), into));
    }

    pub fn ended(&self, rank: u32) {
        self.add(|merger, into| merger.ended(rank, into));
    }

    /// Adds a line from the runtime itself.
    pub fn says(&self, line: &str) {
        self.add(|merger, into| {
            merger.end_line(into);
            into.extend_from_slice(format!("faasm: {line}\n").as_bytes());
        });
    }

    fn add(&self, write: impl FnOnce(&mut LineMerger, &mut Vec<u8>)) {
        let mut lines = Vec::new();
        let is_news = {
            let mut text = self.text.lock();
            if text.over {
                return;
            }
            write(&mut text.merger, &mut lines);
            self.keep(&mut text, &lines);
            !lines.is_empty() || text.merger.due().is_some()
        };
        if is_news {
            self.more.notify_waiters();
        }
    }

    fn keep(&self, text: &mut RankText, lines: &[u8]) {
        if lines.is_empty() {
            return;
        }
        if !text.full {
            let len = text.kept.len() + lines.len();
            if len <= self.most && self.afford(text, len) {
                return text.kept.extend_from_slice(lines);
            }
            (text.full, text.late_from) = (true, text.kept.len());
        }
        // Free capacity by dropping what a follower has already read.
        if text.late.len() + lines.len() > AHEAD {
            let read = text.read.saturating_sub(text.late_from).min(text.late.len());
            text.late.drain(..read);
            text.late_from += read;
        }
        let note = missing(text.lost);
        let len = text.late.len() + note.len() + lines.len();
        if !text.followed || len > AHEAD || !self.afford(text, text.kept.len() + len) {
            text.lost += lines.len();
            return;
        }
        text.lost = 0;
        text.late.extend(note.as_bytes());
        text.late.extend(lines);
    }

    /// Grows the memory reservation to `bytes`. Returns `false` if the budget is exhausted.
    fn afford(&self, text: &mut RankText, bytes: usize) -> bool {
        while bytes > text.shares.len() * STEP {
            match self.budget.take(&self.user, STEP) {
                Ok(share) => text.shares.push(share),
                Err(_) => return false,
            }
        }
        true
    }

    /// Closes the output of a completed job, and returns its log.
    pub fn close(&self) -> Bytes {
        let all = {
            let mut text = self.text.lock();
            if !text.over && text.lost > 0 {
                let note = missing(std::mem::take(&mut text.lost));
                text.late.extend(note.as_bytes());
            }
            text.over = true;
            let mut all = text.kept.clone();
            if text.full {
                let had = all.len();
                let last = format!("faasm: output after these {had} bytes is not kept\n");
                all.extend_from_slice(last.as_bytes());
            }
            all.into()
        };
        self.more.notify_waiters();
        all
    }

    /// Reads at most `max_bytes` from offset `from`. Also returns whether this is the end of the
    /// output.
    pub fn read(&self, from: usize, most: usize) -> (Bytes, bool) {
        let mut text = self.text.lock();
        if !text.over {
            let mut lines = Vec::new();
            text.merger.show(clock::now(), &mut lines);
            self.keep(&mut text, &lines);
        }
        text.followed = true;
        text.read = text.read.max(from.min(text.late_from + text.late.len()));
        if from < text.kept.len() || !text.full {
            let rest = text.kept.get(from..).unwrap_or_default();
            let part = rest.get(..most).unwrap_or(rest);
            let over = text.over && part.len() == rest.len() && text.late.is_empty();
            return (Bytes::copy_from_slice(part), over);
        }
        let Some(skipped) = from.checked_sub(text.late_from) else {
            let note = "faasm: a faster follower of this job has consumed the remaining output\n";
            return (Bytes::from_static(note.as_bytes()), true);
        };
        let rest = text.late.len().saturating_sub(skipped);
        let part = part_of(&text.late, skipped, rest.min(most));
        let over = text.over && part.len() == rest;
        (part, over)
    }

    /// Like [`Self::read`], but waits for data or the end of the output.
    pub async fn next(&self, from: usize, most: usize) -> (Bytes, bool) {
        loop {
            let mut more = std::pin::pin!(self.more.notified());
            more.as_mut().enable();
            let (part, over) = self.read(from, most);
            if over || !part.is_empty() {
                return (part, over);
            }
            let due = self.text.lock().merger.due();
            match due {
                // Check again after new output, or when a partial line is due.
                Some(due) => drop(tokio::time::timeout_at(clock::at(due), more).await),
                None => more.await,
            }
        }
    }
}

/// The notice that replaces dropped bytes; empty if there are none.
fn missing(lost: usize) -> String {
    match lost {
        0 => String::new(),
        lost => format!("faasm: dropped {} that no client read in time\n", counted(lost, "byte")),
    }
}

fn part_of(bytes: &VecDeque<u8>, from: usize, len: usize) -> Bytes {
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
    use super::*;
    use crate::id::Name;

    fn output(tag: bool, each: u64, budget: usize) -> JobOutput {
        let user = UserAccount::new(Name::new("a").unwrap(), 1, 0);
        JobOutput::new(tag, 2, each, OutputBudget::new(budget), user)
    }

    fn all(output: &JobOutput) -> String {
        String::from_utf8(output.close().to_vec()).unwrap()
    }

    #[test]
    fn lines_of_ranks_are_whole_and_tagged_if_asked() {
        let tagged = output(true, 1000, 8 << 20);
        tagged.wrote(0, b"he");
        tagged.wrote(1, b"one\ntwo\nthr");
        tagged.wrote(0, b"llo\n");
        tagged.ended(1);
        assert_eq!(all(&tagged), "[1] one\n[1] two\n[0] hello\n[1] thr\n");
        let plain = output(false, 1000, 8 << 20);
        plain.wrote(0, b"a");
        plain.wrote(1, b"b\n");
        plain.wrote(0, b"c\n");
        assert_eq!(all(&plain), "b\nac\n");
    }

    #[test]
    fn a_line_without_an_end_is_passed_on_in_pieces() {
        let plain = output(false, 1 << 20, 8 << 20);
        plain.wrote(0, &vec![b'x'; 3 * LINE + 1]);
        assert!(plain.read(0, usize::MAX).0.len() >= 3 * LINE);
        plain.ended(0);
        assert_eq!(all(&plain).len(), 3 * LINE + 1, "nothing is added");
    }

    #[test]
    fn a_line_without_an_end_is_shown_in_a_moment_of_silence() {
        let start = clock::now();
        let at = |ms| start + Duration::from_millis(ms);
        let (mut merger, mut seen) = (LineMerger::default(), Vec::new());
        merger.wrote(0, b"Steps? ", at(0), &mut seen);
        merger.wrote(1, b"ready\n", at(50), &mut seen);
        merger.show(at(149), &mut seen);
        assert_eq!((&seen[..], merger.due()), (&b"ready\n"[..], Some(at(150))));
        merger.show(at(150), &mut seen);
        merger.wrote(0, b".", at(160), &mut seen);
        merger.wrote(0, b".", at(161), &mut seen);
        assert_eq!((seen, merger.due()), (b"ready\nSteps? ..".to_vec(), None));
        // Whole lines of others end it; parts of their lines do after a longer while.
        let mut seen = Vec::new();
        merger.wrote(1, b"one\nt", at(200), &mut seen);
        merger.wrote(0, b"done", at(210), &mut seen);
        merger.show(at(400), &mut seen);
        merger.show(at(500), &mut seen);
        assert_eq!(seen, b"\none\nt");
        merger.show(at(1200), &mut seen);
        assert_eq!((&seen[..], merger.due()), (&b"\none\nt"[..], Some(at(1210))));
        merger.ended(1, &mut seen);
        merger.ended(0, &mut seen);
        assert_eq!(seen, b"\none\nt\ndone");
    }

    #[test]
    fn a_bar_that_moves_all_the_time_is_seen() {
        let start = clock::now();
        let (mut merger, mut seen) = (LineMerger::new(true), Vec::new());
        for ms in (0..300).step_by(30) {
            let now = start + Duration::from_millis(ms);
            merger.wrote(2, format!("\r{ms}").as_bytes(), now, &mut seen);
            merger.show(now, &mut seen);
        }
        merger.ended(2, &mut seen);
        assert_eq!(seen, b"[2] \r0\r30\r60\r90\r120\r150\r180\r210\r240\r270\n");
    }

    #[test]
    fn who_follows_gets_more_than_is_kept() {
        let output = output(false, 1000, 8 << 20);
        let line = [b'x'; 99].into_iter().chain([b'\n']).collect::<Vec<u8>>();
        let (mut text, mut written) = (Vec::new(), 0);
        assert!(output.read(0, 1).0.is_empty());
        while written < 3 * AHEAD {
            for _ in 0..3_000 {
                output.wrote(0, &line);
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
    fn what_nobody_reads_is_missing_and_the_job_says_so() {
        let output = output(false, 5, 8 << 20);
        output.wrote(0, b"0123456789\n");
        let (none, over) = output.read(0, 100);
        assert!(none.is_empty() && !over);
        output.wrote(1, b"seen\n");
        output.close();
        let (text, over) = output.read(0, 100);
        let note = "faasm: dropped 11 bytes that no client read in time\nseen\n";
        assert_eq!((&text[..], over), (note.as_bytes(), true));
    }

    #[test]
    fn what_is_kept_is_bounded_by_the_job_and_by_the_users_budget() {
        for full in [output(false, 10, 8 << 20), output(false, 1 << 20, 4)] {
            (0..100).for_each(|_| full.wrote(0, b"some line\n"));
            let text = all(&full);
            assert!(text.len() < 100 && text.ends_with("is not kept\n"), "{text}");
        }
    }

    #[tokio::test]
    async fn who_follows_gets_all_in_order_and_hears_of_the_end() {
        let output = Arc::new(output(false, 1000, 8 << 20));
        let follower = tokio::spawn({
            let output = output.clone();
            async move {
                let (mut text, mut over) = (Vec::new(), false);
                while !over {
                    let (part, end) = output.next(text.len(), 3).await;
                    text.extend_from_slice(&part);
                    over = end;
                }
                text
            }
        });
        output.wrote(0, b"first\n");
        tokio::task::yield_now().await;
        output.wrote(1, b"second\n");
        output.close();
        output.wrote(1, b"too late\n");
        assert_eq!(follower.await.unwrap(), b"first\nsecond\n");
    }
}
