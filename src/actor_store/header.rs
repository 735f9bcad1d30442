//! The start of an actor's value: a format byte, the length of an archive, the archive, and zeros
//! up to a fixed size, so that it can be overwritten in place. The extended format has a second
//! length and archive before the zeros.

use faasm_wire::actors::{ActorHeader, ActorMode, HeaderExtension};
use faasm_wire::function::FunctionEntry;
use rkyv::{Archive, Deserialize, Serialize};

const FORMAT_VERSION: u8 = 1;
/// Release 0.4 cannot read this format, so only a header that needs it has it.
const EXTENDED_FORMAT_VERSION: u8 = 2;
/// Leaves most of the value's first chunk for the records of a small actor.
pub const HEADER_BYTES: usize = 512;

/// Identifies a version of a function. The number alone would also match a later function of the
/// same name, and the log index changes in a restore.
#[derive(
    Archive,
    Serialize,
    Deserialize,
    serde::Serialize,
    serde::Deserialize,
    Clone,
    Copy,
    PartialEq,
    Eq,
    Debug,
)]
pub struct PinnedCode {
    pub number: u64,
    pub uploaded_ms: u64,
    /// An image is a difference from the snapshot, which a restored version may lack.
    pub has_snapshot: bool,
    pub is_durable: bool,
}

impl PinnedCode {
    pub fn of(entry: &FunctionEntry) -> Self {
        Self {
            number: entry.meta.number,
            uploaded_ms: entry.uploaded_ms,
            has_snapshot: entry.settings.image.is_some(),
            is_durable: entry.settings.actor == Some(ActorMode::Durable),
        }
    }
}

/// Describes the records that follow the header.
#[derive(
    Archive,
    Serialize,
    Deserialize,
    serde::Serialize,
    serde::Deserialize,
    Clone,
    Copy,
    PartialEq,
    Eq,
    Debug,
    Default,
)]
pub struct RecordLayout {
    pub checkpoint_bytes: u64,
    /// Whether any of them has memory, which ties the actor to its version.
    pub has_image: bool,
    /// Gives each checkpoint and its log their own cipher key.
    pub salt: u64,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct StoredHeader {
    pub directory: ActorHeader,
    pub code: PinnedCode,
    /// The number of the version with which the actor last started empty.
    pub first_version: u64,
    /// The target of an upgrade that has begun.
    pub upgrade: Option<PinnedCode>,
    pub layout: RecordLayout,
    /// The actor's key, encrypted with the cluster key. Once it exists, new records are encrypted.
    pub wrapped_key: Option<String>,
    /// Set once it has been written during a backup. It is archived in the extension.
    #[rkyv(with = rkyv::with::Skip)]
    pub stamp: Option<CutStamp>,
}

/// Says what an actor was at the instant of a cut.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct CutStamp {
    pub cut: u64,
    /// `None` if it did not exist, or has been copied to another value.
    pub prefix: Option<CutPrefix>,
}

/// The length that a value had, and the fields of its header that claims and commits can change.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct CutPrefix {
    pub len: u64,
    pub wake_ms: Option<u64>,
    pub failed_messages: u32,
    pub has_image: bool,
    pub was_deleted: bool,
    /// Whether it was a volatile actor with an owner, whose records are out of date.
    pub was_outdated: bool,
}

/// The second archive of the extended format.
#[derive(Archive, Serialize, Deserialize, PartialEq, Default)]
struct StoredExtension {
    directory: HeaderExtension,
    stamp: Option<CutStamp>,
}

impl StoredHeader {
    /// The header of an actor without records.
    pub fn new(directory: ActorHeader, code: PinnedCode) -> Self {
        let (first_version, layout) = (code.number, RecordLayout::default());
        Self {
            directory,
            code,
            first_version,
            upgrade: None,
            layout,
            wrapped_key: None,
            stamp: None,
        }
    }

    /// Whether the lengths in it are possible for a value of `len` bytes.
    pub fn fits(&self, len: u64) -> bool {
        let checkpoint_end = self.layout.checkpoint_bytes.saturating_add(HEADER_BYTES as u64);
        let prefix_len = self.stamp.and_then(|stamp| stamp.prefix).map_or(len, |prefix| prefix.len);
        [checkpoint_end, prefix_len, len].is_sorted()
    }

    pub fn encode(&self) -> Vec<u8> {
        let extension = StoredExtension { directory: self.directory.extension, stamp: self.stamp };
        let mut archives = vec![faasm_wire::encode(self)];
        let mut bytes = vec![FORMAT_VERSION];
        if extension != StoredExtension::default() {
            archives.push(faasm_wire::encode(&extension));
            bytes[0] = EXTENDED_FORMAT_VERSION;
        }
        for archive in archives {
            bytes.extend((archive.len() as u16).to_le_bytes());
            bytes.extend_from_slice(&archive);
        }
        assert!(bytes.len() <= HEADER_BYTES, "all fields of a header have a fixed size");
        bytes.resize(HEADER_BYTES, 0);
        bytes
    }

    /// Decodes the start of a value.
    pub fn decode(value: &[u8]) -> Option<Self> {
        let (format, mut rest) = value.get(..HEADER_BYTES)?.split_first()?;
        let mut next_archive = || {
            let len = u16::from_le_bytes(*rest.split_off(..size_of::<u16>())?.first_chunk()?);
            rest.split_off(..usize::from(len))
        };
        let mut header: Self = faasm_wire::decode("actor header", next_archive()?).ok()?;
        let extension: StoredExtension = match *format {
            FORMAT_VERSION => StoredExtension::default(),
            EXTENDED_FORMAT_VERSION => faasm_wire::decode("actor header", next_archive()?).ok()?,
            _ => return None,
        };
        header.directory.extension = extension.directory;
        header.stamp = extension.stamp;
        Some(header)
    }
}
