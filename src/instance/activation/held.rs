//! What an actor holds outside its memory, and the encoding of that. Pure.
//!
//! It is part of the [format](super::format) of version 2, and never changes. A text is a list of
//! UTF-8 bytes.

use bytes::{Buf, BufMut, Bytes};

use crate::host::wasi::descriptors::OpenState;
use crate::image::{DamagedImage, decode_list};

const LOST: u8 = 0;
const DUPLICATE: u8 = 1;
const NAMED: u8 = 2;
const IN_TREE: u8 = 3;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HeldResources {
    /// In ascending order of their descriptors.
    pub descriptors: Vec<(u32, HeldDescriptor)>,
    /// The path of one entry of `/tmp`, or empty if it has none.
    pub temporary_file: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HeldDescriptor {
    /// It cannot be opened again. The text describes it.
    Lost(String),
    /// It shares the open file of this lower descriptor.
    Duplicate(u32),
    /// A device, or an entry of a layer, which never changes.
    Named { path: String, state: OpenState },
    /// A file or a directory of the user's tree.
    InTree { entry: TreeEntryIdentity, state: OpenState },
}

/// Recognizes an entry in a later activation. The restore of a backup keeps its path, its size and
/// its time, but not its inode number.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TreeEntryIdentity {
    pub path: String,
    pub inode: u64,
    pub size: u64,
    pub modified: u64,
}

impl TreeEntryIdentity {
    /// Tells the same entry from one that has replaced it.
    pub fn matches(&self, other: &Self) -> bool {
        let is_unchanged = self.size == other.size && self.modified == other.modified;
        self.path == other.path && (self.inode == other.inode || is_unchanged)
    }
}

impl HeldResources {
    pub fn is_empty(&self) -> bool {
        self.descriptors.is_empty() && self.temporary_file.is_empty()
    }

    pub fn encode(&self, bytes: &mut Vec<u8>) {
        put_text(bytes, &self.temporary_file);
        bytes.put_u32_le(self.descriptors.len() as u32);
        for (fd, held) in &self.descriptors {
            bytes.put_u32_le(*fd);
            held.encode(bytes);
        }
    }

    pub fn decode(bytes: &mut Bytes) -> Result<Self, DamagedImage> {
        let temporary_file = take_text(bytes)?;
        let descriptors = (0..bytes.try_get_u32_le()?)
            .map(|_| Ok((bytes.try_get_u32_le()?, HeldDescriptor::decode(bytes)?)))
            .collect::<Result<_, DamagedImage>>()?;
        Ok(Self { descriptors, temporary_file })
    }
}

impl HeldDescriptor {
    fn encode(&self, bytes: &mut Vec<u8>) {
        match self {
            Self::Lost(description) => {
                bytes.put_u8(LOST);
                put_text(bytes, description);
            }
            Self::Duplicate(fd) => {
                bytes.put_u8(DUPLICATE);
                bytes.put_u32_le(*fd);
            }
            Self::Named { path, state } => {
                bytes.put_u8(NAMED);
                put_text(bytes, path);
                put_state(bytes, state);
            }
            Self::InTree { entry: TreeEntryIdentity { path, inode, size, modified }, state } => {
                bytes.put_u8(IN_TREE);
                put_text(bytes, path);
                [inode, size, modified].into_iter().for_each(|number| bytes.put_u64_le(*number));
                put_state(bytes, state);
            }
        }
    }

    fn decode(bytes: &mut Bytes) -> Result<Self, DamagedImage> {
        Ok(match bytes.try_get_u8()? {
            LOST => Self::Lost(take_text(bytes)?),
            DUPLICATE => Self::Duplicate(bytes.try_get_u32_le()?),
            NAMED => Self::Named { path: take_text(bytes)?, state: take_state(bytes)? },
            IN_TREE => Self::InTree {
                entry: TreeEntryIdentity {
                    path: take_text(bytes)?,
                    inode: bytes.try_get_u64_le()?,
                    size: bytes.try_get_u64_le()?,
                    modified: bytes.try_get_u64_le()?,
                },
                state: take_state(bytes)?,
            },
            _ => return Err(DamagedImage),
        })
    }
}

fn put_text(bytes: &mut Vec<u8>, text: &str) {
    bytes.put_u32_le(text.len() as u32);
    bytes.put_slice(text.as_bytes());
}

fn take_text(bytes: &mut Bytes) -> Result<String, DamagedImage> {
    String::from_utf8(decode_list(bytes, Bytes::try_get_u8)?).map_err(|_| DamagedImage)
}

fn put_state(bytes: &mut Vec<u8>, state: &OpenState) {
    let OpenState { offset, flags, rights, inherited, dropped_rights } = *state;
    bytes.put_u16_le(flags);
    for number in [offset, rights, inherited, dropped_rights.0, dropped_rights.1] {
        bytes.put_u64_le(number);
    }
}

fn take_state(bytes: &mut Bytes) -> Result<OpenState, DamagedImage> {
    Ok(OpenState {
        flags: bytes.try_get_u16_le()?,
        offset: bytes.try_get_u64_le()?,
        rights: bytes.try_get_u64_le()?,
        inherited: bytes.try_get_u64_le()?,
        dropped_rights: (bytes.try_get_u64_le()?, bytes.try_get_u64_le()?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry() -> TreeEntryIdentity {
        TreeEntryIdentity { path: "/data/é".into(), inode: 1, size: 2, modified: 3 }
    }

    #[test]
    fn the_encoding_never_changes_and_a_truncation_is_rejected() {
        let state =
            OpenState { offset: 4, flags: 5, rights: 6, inherited: 7, dropped_rights: (8, 9) };
        let held = HeldResources {
            descriptors: vec![
                (4, HeldDescriptor::InTree { entry: entry(), state }),
                (5, HeldDescriptor::Duplicate(4)),
                (6, HeldDescriptor::Named { path: "/dev/null".into(), state }),
                (7, HeldDescriptor::Lost("a pipe".into())),
            ],
            temporary_file: "/tmp/a".into(),
        };
        let mut encoded = Vec::new();
        held.encode(&mut encoded);
        assert_eq!(
            (encoded.len(), xxhash_rust::xxh3::xxh3_64(&encoded)),
            (181, 0x2f12_11f6_c537_5db1)
        );
        let encoded = Bytes::from(encoded);
        assert_eq!(HeldResources::decode(&mut encoded.clone()).unwrap(), held);
        for len in 0..encoded.len() {
            assert!(HeldResources::decode(&mut encoded.slice(..len)).is_err(), "{len} bytes");
        }
    }

    #[test]
    fn an_entry_is_recognized_after_a_write_or_a_restore_but_not_after_a_replacement() {
        let written = TreeEntryIdentity { size: 9, modified: 9, ..entry() };
        let restored = TreeEntryIdentity { inode: 9, ..entry() };
        let replaced = TreeEntryIdentity { inode: 9, modified: 9, ..entry() };
        assert_eq!(
            [written, restored, replaced].map(|it| entry().matches(&it)),
            [true, true, false]
        );
    }
}
