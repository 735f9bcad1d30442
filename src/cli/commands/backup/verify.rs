//! Checks a backup as it passes by, and reports the progress.

use std::io::{self, IsTerminal};
use std::ops::Range;
use std::time::{Duration, Instant};

use faasm_api::times::format_timestamp;
use faasm_backup::format::record::{BackupHeader, BackupRecord, BackupSection, MissingItem};
use faasm_backup::format::{BackupDecoder, BackupFormatError, BackupKey, BackupTotals};
use faasm_terminal::progress::Progress;
use faasm_util::plural::counted;
use serde::Serialize;

use crate::out;
use crate::out::table;

/// How often the progress is logged if stderr is not a terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// A progress bar on a terminal, and otherwise a line from time to time.
pub struct BackupProgress {
    bar: Progress,
    activity: &'static str,
    done: u64,
    last_logged: Option<Instant>,
}

impl BackupProgress {
    /// `total` is 0 if it is unknown.
    pub fn new(activity: &'static str, total: u64) -> Self {
        let last_logged = (!io::stderr().is_terminal()).then(Instant::now);
        Self { bar: Progress::bytes(activity, total), activity, done: 0, last_logged }
    }

    pub fn advance(&mut self, bytes: usize) {
        self.bar.advance(bytes as u64);
        self.done += bytes as u64;
        if let Some(last) = self.last_logged.as_mut().filter(|last| last.elapsed() >= LOG_INTERVAL)
        {
            *last = Instant::now();
            out::note(format_args!("faasm: {}: {} so far", self.activity, table::size(self.done)));
        }
    }
}

/// A backup whose checksums and end marker have been verified. `--json` prints it.
#[derive(Debug, Serialize)]
pub struct VerifiedBackup {
    #[serde(flatten)]
    pub header: BackupHeader,
    pub bytes: u64,
    pub contents: BackupTotals,
    /// What was on no reachable node.
    pub missing: Vec<MissingItem>,
    /// Whether it has secrets or snapshots that the given key cannot decrypt.
    #[serde(skip)]
    pub lacks_key: bool,
    #[serde(skip)]
    sections: Vec<(BackupSection, Range<u64>)>,
}

impl VerifiedBackup {
    /// The cluster, the time, the size and the contents.
    pub fn describe(&self) -> String {
        let BackupHeader { id, cluster, created_ms, .. } = &self.header;
        let (time, size) = (
            format_timestamp(created_ms / 1000 * 1_000_000_000).replace(".000000000", ""),
            table::size(self.bytes),
        );
        let cluster = cluster.escape_debug();
        let text =
            format!("  backup {id} of cluster {cluster}, {time}, {size}\n  {}", self.contents);
        match self.missing.len() {
            0 => text,
            count => format!("{text}\n  incomplete: {} missing", counted(count, "item")),
        }
    }

    pub fn warn_of_missing(&self) {
        self.missing.iter().for_each(|item| out::note(format_args!("faasm: warning: {item}")));
    }

    /// The ranges of the backup in the order in which a node restores them.
    pub fn restore_ranges(&self) -> Vec<Range<u64>> {
        let section = |name| {
            let found = self.sections.iter().find(|(section, _)| *section == name);
            found.expect("a verified backup has every section").1.clone()
        };
        let [first, .., last] = BackupSection::BACKUP_ORDER.map(section);
        let mut ranges = Vec::from(BackupSection::RESTORE_ORDER.map(section));
        ranges.insert(0, 0..first.start);
        ranges.push(last.end..self.bytes);
        ranges
    }
}

pub struct BackupVerifier {
    decoder: BackupDecoder,
    progress: BackupProgress,
    header: Option<BackupHeader>,
    contents: BackupTotals,
    missing: Vec<MissingItem>,
    lacks_key: bool,
    sections: Vec<(BackupSection, Range<u64>)>,
}

impl BackupVerifier {
    pub fn new(key: Option<BackupKey>, progress: BackupProgress) -> Self {
        let decoder = BackupDecoder::new(BackupSection::BACKUP_ORDER, key);
        let (contents, sections) = (BackupTotals::default(), Vec::new());
        Self {
            decoder,
            progress,
            header: None,
            contents,
            missing: Vec::new(),
            lacks_key: false,
            sections,
        }
    }

    pub fn push(&mut self, bytes: &[u8]) -> Result<(), BackupFormatError> {
        self.decoder.push(bytes);
        self.progress.advance(bytes.len());
        loop {
            let start = self.decoder.offset();
            let Some(entry) = self.decoder.next_entry()? else { return Ok(()) };
            self.contents.add(&entry.record);
            self.lacks_key |= entry.lacks_key;
            match entry.record {
                BackupRecord::Header(header) => self.header = Some(header),
                BackupRecord::Section(section) => self.sections.push((section, start..start)),
                BackupRecord::SectionEnd => {
                    let (_, range) = self.sections.last_mut().expect("the decoder is in a section");
                    range.end = self.decoder.offset();
                }
                BackupRecord::Missing(item) => self.missing.push(item),
                _ => {}
            }
        }
    }

    pub fn finish(self) -> Result<VerifiedBackup, BackupFormatError> {
        self.decoder.finish()?;
        let Self { header, contents, missing, lacks_key, sections, decoder, .. } = self;
        let header = header.expect("a complete backup has a header");
        Ok(VerifiedBackup {
            header,
            bytes: decoder.offset(),
            contents,
            missing,
            lacks_key,
            sections,
        })
    }
}
