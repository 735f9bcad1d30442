//! Files of zeros whose pages are there and mapped already, for first pulls to write into. To get new pages takes
//! longer than all the rest of such a pull, so a thread gets them in the pauses between pulls: for values as long as
//! the last one, and only while values are being pulled.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::instance::memory::host_pages::HostPages;
use crate::instance::memory::memfd::{Memfd, PAGE};
use crate::wire::state::MAX_VALUE;

/// Fewest bytes for which a spare is worth it, and the most that one has pages for.
const FEWEST: u64 = 256 << 10;
const MOST: u64 = 4 << 20;
/// Most bytes of all spares, and the largest part of the copies' memory that they take beside it.
const MAX_BYTES: u64 = 16 << 20;
const SHARE: u64 = 16;
/// Most spares: each takes one of the process's files, and a mapping.
const MAX_FILES: usize = 16;
/// They are made when none was asked for this long: pulls need the cores.
const PAUSE: Duration = Duration::from_millis(5);
/// They are dropped when none was asked for this long.
const KEPT: Duration = Duration::from_secs(30);

/// The file of a new copy, all zeros.
pub struct CopyFile {
    /// As long as a value can be.
    pub file: Memfd,
    /// Its start, if it is a spare.
    pub pages: Option<HostPages>,
}

/// The spare files of a node.
pub struct SpareFiles {
    stock: Mutex<SpareStock>,
    asked: Condvar,
    /// Most bytes of all.
    limit: u64,
    kept: Duration,
}

#[derive(Default)]
struct SpareStock {
    /// The oldest first.
    files: VecDeque<(Memfd, HostPages)>,
    /// Mappings that pulls are done with.
    used: Vec<HostPages>,
    /// How long the next ones are to be, and how many to make.
    len: u64,
    due: usize,
    /// Whether one was asked for since the thread looked.
    is_asked: bool,
    has_thread: bool,
}

impl CopyFile {
    /// One without pages.
    pub fn new() -> io::Result<Self> {
        Ok(Self { file: Memfd::new(MAX_VALUE)?, pages: None })
    }
}

impl SpareFiles {
    /// None yet, for a node whose copies may take so many bytes.
    pub fn new(memory: u64) -> Arc<Self> {
        Self::within(MAX_BYTES.min(memory / SHARE), KEPT)
    }

    fn within(limit: u64, kept: Duration) -> Arc<Self> {
        Arc::new(Self { stock: Mutex::default(), asked: Condvar::new(), limit, kept })
    }

    /// The file for a copy into which this range is about to be written. It has no pages outside of that.
    pub fn file(self: &Arc<Self>, written: Range<u64>) -> io::Result<CopyFile> {
        let len = written.end.min(MOST).next_multiple_of(PAGE);
        if written.start > 0 || !(FEWEST..=self.limit).contains(&len) {
            return CopyFile::new();
        }
        let Some((file, pages)) = self.take(len) else { return CopyFile::new() };
        file.clear(len, pages.size().saturating_sub(len))?;
        Ok(CopyFile { file, pages: Some(pages) })
    }

    /// Un-maps pages in the next pause. Their file's memory cannot go before that, so they count as spare.
    pub fn unmap(&self, pages: HostPages) {
        let mut stock = self.stock.lock();
        if stock.has_thread && stock.bytes() + pages.size() <= self.limit {
            stock.used.push(pages);
            self.asked.notify_one();
        }
    }

    /// The inodes of those that there are.
    #[cfg(test)]
    pub fn inodes(&self) -> Vec<u64> {
        let inode = |(file, _): &(Memfd, _)| rustix::fs::fstat(file).unwrap().st_ino;
        self.stock.lock().files.iter().map(inode).collect()
    }

    /// Takes the spare that fits best, and orders another. If there is none, it orders two: so there come to be as
    /// many as are pulled in a row.
    fn take(self: &Arc<Self>, len: u64) -> Option<(Memfd, HostPages)> {
        let mut stock = self.stock.lock();
        let size = |at: &usize| stock.files[*at].1.size();
        // To give back more pages than are kept would cost what is gained.
        let fitting = (0..stock.files.len()).filter(|at| size(at) <= 2 * len);
        let best = fitting.min_by_key(|at| size(at).abs_diff(len));
        let taken = best.and_then(|at| stock.files.remove(at));
        let most = MAX_FILES.min((self.limit / len) as usize);
        stock.due = most.min(stock.due + if taken.is_some() { 1 } else { 2 });
        (stock.len, stock.is_asked) = (len, true);
        if !stock.has_thread {
            let spares = self.clone();
            let thread = std::thread::Builder::new().name("faasm-spares".into());
            // Pulls do without them.
            stock.has_thread = thread.spawn(move || spares.supply()).is_ok();
        }
        self.asked.notify_one();
        taken
    }

    /// Makes what is ordered, until nothing was for a while.
    fn supply(&self) {
        let mut stock = self.stock.lock();
        loop {
            if std::mem::take(&mut stock.is_asked) {
                MutexGuard::unlocked(&mut stock, || std::thread::sleep(PAUSE));
            } else if let Some(pages) = stock.used.pop() {
                MutexGuard::unlocked(&mut stock, || drop(pages));
            } else if stock.due > 0 {
                self.make_one(&mut stock);
            } else if self.asked.wait_for(&mut stock, self.kept).timed_out() {
                break;
            }
        }
        let _unused = std::mem::take(&mut *stock);
        drop(stock);
    }

    /// Makes one; or drops the oldest, if there is no room for it.
    fn make_one(&self, stock: &mut MutexGuard<'_, SpareStock>) {
        let len = stock.len;
        let is_full = stock.files.len() >= MAX_FILES || stock.bytes() + len > self.limit;
        if let Some(oldest) = stock.files.pop_front_if(|_| is_full) {
            return MutexGuard::unlocked(stock, || drop(oldest));
        }
        stock.due -= 1;
        let made = MutexGuard::unlocked(stock, || spare(len));
        stock.files.extend(made);
    }
}

impl SpareStock {
    fn bytes(&self) -> u64 {
        self.files.iter().map(|(_, pages)| pages).chain(&self.used).map(HostPages::size).sum()
    }
}

fn spare(len: u64) -> io::Result<(Memfd, HostPages)> {
    let file = Memfd::new(MAX_VALUE)?;
    let pages = HostPages::of_zeros(&file, len)?;
    Ok((file, pages))
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    const MIB: u64 = 1 << 20;

    /// Bytes of a file that have pages.
    fn resident(of: &CopyFile) -> u64 {
        rustix::fs::fstat(&of.file).unwrap().st_blocks as u64 * 512
    }

    fn wait_until(holds: impl Fn() -> bool) {
        let until = Instant::now() + Duration::from_secs(60);
        while !holds() {
            assert!(Instant::now() < until, "the spares did not come to be as expected");
            std::thread::sleep(4 * PAUSE);
        }
    }

    #[test]
    fn the_next_pull_finds_zeros_with_pages_for_what_it_writes_and_no_more() {
        let spares = SpareFiles::within(MAX_BYTES, KEPT);
        assert_eq!(resident(&spares.file(0..MIB).unwrap()), 0);
        wait_until(|| spares.stock.lock().files.len() == 2);
        for (end, pages) in [(MIB, MIB), (11 * PAGE - 5, 11 * PAGE)] {
            let (new, mut bytes) = (spares.file(0..end).unwrap(), vec![1; MIB as usize]);
            assert_eq!((resident(&new), new.file.len()), (pages, MAX_VALUE));
            new.file.read_at(0, &mut bytes).unwrap();
            assert!(bytes.iter().all(|byte| *byte == 0));
        }
    }

    #[test]
    fn what_begins_elsewhere_is_short_or_much_shorter_takes_none() {
        let spares = SpareFiles::within(MAX_BYTES, KEPT);
        for (len, written) in [(MIB, PAGE..MIB), (MIB, 0..FEWEST), (FEWEST, 0..FEWEST - PAGE)] {
            spares.stock.lock().files.push_back(spare(len).unwrap());
            // Its thread would make some that fit.
            spares.stock.lock().has_thread = true;
            assert_eq!(resident(&spares.file(written).unwrap()), 0);
        }
    }

    #[test]
    fn they_stay_within_their_limit_and_go_with_their_thread_when_nobody_pulls() {
        let spares = SpareFiles::within(2 * MIB, Duration::from_millis(300));
        for len in [MIB, 2 * MIB, FEWEST, 100 * MIB].repeat(4) {
            let pages = spares.file(0..len).unwrap().pages;
            pages.into_iter().for_each(|pages| spares.unmap(pages));
            wait_until(|| spares.stock.lock().due == 0);
            wait_until(|| spares.stock.lock().used.is_empty());
            assert!(spares.stock.lock().bytes() <= 2 * MIB);
        }
        wait_until(|| !spares.stock.lock().has_thread);
        assert!(spares.stock.lock().files.is_empty());
        wait_until(|| resident(&spares.file(0..MIB).unwrap()) == MIB);
    }
}
