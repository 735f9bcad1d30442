//! The format of an image. Pure.
//!
//! An image has *sections*, such as a rank's memory, which are divided into *segments*. A segment is
//! stored as a base with its non-zero pages, and a delta with the pages that differ from the base.
//! Later images reuse both until the segment changes. They then replace the delta, or the base if
//! the delta would exceed half of it. So a segment has at most two parts, and needs no compaction.

use std::sync::Arc;

use bytes::Bytes;
use faasm_cipher::CipherKey;
use faasm_wire::jobs::checkpoints::{CheckpointId, ImagePart};
use rkyv::{Archive, Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::error::JobStoreError;

pub const SEGMENT_BYTES: usize = 1 << 20;
const PAGE_BYTES: usize = 4 << 10;
/// Each job has its own key, and a checksum ties a part to its place, so a constant suffices.
const PART_CONTEXT: &[u8] = b"faasm job image";

#[derive(Archive, Serialize, Deserialize)]
enum StoredImageIndex {
    V1(ImageIndex),
}

/// The segments of each section of an image.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default)]
pub struct ImageIndex {
    sections: Vec<Vec<ImageSegment>>,
}

#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug)]
pub(crate) struct ImageSegment {
    len: u32,
    base: Option<ImagePages>,
    delta: Option<ImagePages>,
}

/// A part that consists of some pages of a segment, in order.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug)]
struct ImagePages {
    bitmap: [u8; 32],
    part: ImagePart,
}

/// What the next image is compared with. It is not stored, but is rebuilt while an image is restored.
#[derive(Default)]
pub struct ImageBaseline {
    sections: Vec<Vec<HashedSegment>>,
}

#[derive(Clone)]
struct HashedSegment {
    stored: ImageSegment,
    /// The hash of each page without the delta, and with it.
    base: Arc<[u128]>,
    current: Arc<[u128]>,
}

/// A segment that was read back.
pub struct RestoredSegment {
    pub bytes: Bytes,
    hashed: HashedSegment,
}

impl ImageBaseline {
    /// Adds the next segment of a section, which must be read in order and from its start.
    pub fn add(&mut self, section: usize, segment: &RestoredSegment) {
        if self.sections.len() <= section {
            self.sections.resize_with(section + 1, Vec::new);
        }
        self.sections[section].push(segment.hashed.clone());
    }
}

/// A part and its stored bytes.
pub(crate) type EncodedPart = (ImagePart, Bytes);

/// Encodes one image, segment by segment.
pub struct ImageEncoder {
    checkpoint: CheckpointId,
    writer: u32,
    key: Option<CipherKey>,
    previous: Arc<ImageBaseline>,
    next: ImageBaseline,
    parts: u32,
}

impl ImageEncoder {
    /// `previous` must be empty, or belong to the same writer's image in the last checkpoint.
    pub fn new(
        checkpoint: CheckpointId,
        writer: u32,
        key: Option<CipherKey>,
        previous: Arc<ImageBaseline>,
    ) -> Self {
        Self { checkpoint, writer, key, previous, next: ImageBaseline::default(), parts: 0 }
    }

    pub(crate) fn begin_section(&mut self) {
        self.next.sections.push(Vec::new());
    }

    /// Adds a segment to the current section. Returns the new part that it needs, if any.
    pub(crate) fn add(&mut self, bytes: &Bytes) -> Option<EncodedPart> {
        assert!(bytes.len() <= SEGMENT_BYTES, "a segment is too large");
        let (section, len) = (self.next.sections.len() - 1, bytes.len() as u32);
        let old = self.previous.sections.get(section);
        let old = old.and_then(|old| old.get(self.next.sections[section].len()));
        let old = old.filter(|old| old.stored.len == len).cloned();
        let current = hash_pages(bytes);
        let pages = 0..current.len();
        let used: Vec<_> = pages.clone().filter(|page| current[*page] != ZERO_PAGE).collect();
        let is_changed = |at: &usize| old.as_ref().is_none_or(|old| old.base[*at] != current[*at]);
        let changed: Vec<_> = pages.filter(is_changed).collect();
        let (segment, part) = match old {
            Some(old) if old.current == current => (old, None),
            Some(old) if changed.len() <= used.len() / 2 => {
                let (delta, part) = self.encode_pages(bytes, &changed).unzip();
                let stored = ImageSegment { delta, ..old.stored };
                (HashedSegment { stored, base: old.base, current }, part)
            }
            _ => {
                let (base, part) = self.encode_pages(bytes, &used).unzip();
                let stored = ImageSegment { len, base, delta: None };
                (HashedSegment { stored, base: current.clone(), current }, part)
            }
        };
        self.next.sections[section].push(segment);
        part
    }

    /// Returns the part that holds the index.
    pub(crate) fn finish(mut self) -> (EncodedPart, ImageBaseline) {
        let sections = self.next.sections.iter();
        let sections = sections.map(|all| all.iter().map(|it| it.stored).collect()).collect();
        let index = faasm_wire::encode(&StoredImageIndex::V1(ImageIndex { sections }));
        (self.encode_part(Bytes::from_owner(index)), self.next)
    }

    fn encode_pages(
        &mut self,
        bytes: &Bytes,
        pages: &[usize],
    ) -> Option<(ImagePages, EncodedPart)> {
        let all: Vec<_> = bytes.chunks(PAGE_BYTES).collect();
        let content = match pages.len() {
            0 => return None,
            count if count == all.len() => bytes.clone(),
            _ => pages.iter().map(|page| all[*page]).collect::<Vec<_>>().concat().into(),
        };
        let mut bitmap = [0; _];
        pages.iter().for_each(|page| bitmap[page / 8] |= 1 << (page % 8));
        let encoded = self.encode_part(content);
        Some((ImagePages { bitmap, part: encoded.0 }, encoded))
    }

    fn encode_part(&mut self, mut bytes: Bytes) -> EncodedPart {
        let Self { checkpoint, writer, key, parts: number, .. } = *self;
        if let Some(key) = key {
            bytes = key.encrypt(PART_CONTEXT, &bytes).into();
        }
        self.parts += 1;
        let (len, checksum) = (bytes.len() as u32, xxh3_64(&bytes));
        (ImagePart { checkpoint, writer, number, len, checksum }, bytes)
    }
}

/// Stands for the hash of a page of zeros.
const ZERO_PAGE: u128 = 0;

fn hash_pages(bytes: &[u8]) -> Arc<[u128]> {
    bytes.chunks(PAGE_BYTES).map(hash_page).collect()
}

/// The hash is not cryptographic: a program that constructs a collision damages only its own image.
fn hash_page(page: &[u8]) -> u128 {
    static ZEROS: [u8; PAGE_BYTES] = [0; _];
    if ZEROS.starts_with(page) { ZERO_PAGE } else { xxh3_128(page) }
}

/// Verifies and decrypts the stored bytes of a part.
pub(crate) fn decode_part(
    (part, bytes): EncodedPart,
    key: Option<CipherKey>,
) -> Result<Bytes, JobStoreError> {
    if xxh3_64(&bytes) != part.checksum {
        return Err(JobStoreError::Corrupt("a part has the wrong checksum"));
    }
    let Some(key) = key else { return Ok(bytes) };
    let unauthentic = |_| JobStoreError::Corrupt("a part cannot be decrypted");
    key.decrypt(PART_CONTEXT, &bytes).map(Bytes::from).map_err(unauthentic)
}

const MALFORMED_INDEX: JobStoreError = JobStoreError::Corrupt("an index is malformed");

impl ImageIndex {
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, JobStoreError> {
        let StoredImageIndex::V1(index) =
            faasm_wire::decode("image index", bytes).map_err(|_| MALFORMED_INDEX)?;
        let is_valid = index.sections.iter().flatten().all(|it| it.len as usize <= SEGMENT_BYTES);
        is_valid.then_some(index).ok_or(MALFORMED_INDEX)
    }

    pub(crate) fn section(&self, number: usize) -> Result<&[ImageSegment], JobStoreError> {
        self.sections.get(number).map(Vec::as_slice).ok_or(MALFORMED_INDEX)
    }

    pub(crate) fn parts(&self) -> impl Iterator<Item = ImagePart> {
        self.sections.iter().flatten().flat_map(ImageSegment::parts)
    }
}

impl ImageSegment {
    pub fn parts(&self) -> impl Iterator<Item = ImagePart> + use<> {
        self.base.into_iter().chain(self.delta).map(|pages| pages.part)
    }

    /// Builds the segment from the decoded contents of its [`parts`](Self::parts).
    pub fn restore(self, contents: &[Bytes]) -> Result<RestoredSegment, JobStoreError> {
        let bytes = self.assemble(contents)?;
        let current = hash_pages(&bytes);
        let base = match self.delta {
            None => current.clone(),
            Some(_) => hash_pages(&Self { delta: None, ..self }.assemble(contents)?),
        };
        Ok(RestoredSegment { bytes, hashed: HashedSegment { stored: self, base, current } })
    }

    fn assemble(&self, contents: &[Bytes]) -> Result<Bytes, JobStoreError> {
        let mut bytes = vec![0; self.len as usize];
        for (pages, content) in self.base.iter().chain(&self.delta).zip(contents) {
            let mut rest = &content[..];
            for (at, page) in bytes.chunks_mut(PAGE_BYTES).enumerate() {
                if pages.bitmap[at / 8] & (1 << (at % 8)) != 0 {
                    page.copy_from_slice(rest.split_off(..page.len()).ok_or(MALFORMED_INDEX)?);
                }
            }
            if !rest.is_empty() {
                return Err(MALFORMED_INDEX);
            }
        }
        Ok(bytes.into())
    }
}
