//! What each operation should do to a value, on plain bytes.

use std::sync::Arc;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

#[derive(Debug, Clone)]
pub enum ModelOp {
    Create { len: u64 },
    Push(ModelPush),
    Append(Vec<Bytes>),
    Clear,
    Delete,
    Stat,
    Read,
    ReadElements,
}

#[derive(Debug, Clone)]
pub struct ModelPush {
    /// Offsets and data, in the order in which they are written.
    pub parts: Vec<(u64, Bytes)>,
    /// How many of the parts are staged first.
    pub staged: usize,
    /// With a length, the push does not create the value.
    pub len: Option<u64>,
    pub replace: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ModelOutput {
    Missing,
    Exists,
    Len(u64),
    /// The length and the hash of what was read.
    Data(usize, u64),
}

impl ModelOutput {
    pub fn data(bytes: &[u8]) -> Self {
        Self::Data(bytes.len(), xxh3_64(bytes))
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ModelValue {
    bytes: Vec<u8>,
    /// The start and the end of each appended element.
    elements: Vec<(usize, usize)>,
}

/// `None` if the value does not exist.
pub type ModelState = Option<Arc<ModelValue>>;

impl ModelOp {
    pub fn is_write(&self) -> bool {
        !matches!(self, Self::Stat | Self::Read | Self::ReadElements)
    }

    /// Describes the operation without its data.
    pub fn describe(&self) -> String {
        match self {
            Self::Push(ModelPush { parts, staged, len, replace }) => {
                let extents: Vec<_> = parts.iter().map(|(off, data)| (off, data.len())).collect();
                format!("Push {extents:?}, staged {staged}, len {len:?}, replace {replace}")
            }
            Self::Append(elements) => {
                format!("Append {:?}", elements.iter().map(Bytes::len).collect::<Vec<_>>())
            }
            other => format!("{other:?}"),
        }
    }

    pub fn apply(&self, state: &ModelState) -> (ModelState, ModelOutput) {
        let unchanged = |output| (state.clone(), output);
        let changed = |value: ModelValue| {
            let len = value.bytes.len() as u64;
            (Some(Arc::new(value)), ModelOutput::Len(len))
        };
        let old = || state.as_deref().cloned().unwrap_or_default();
        match (self, state) {
            (Self::Create { .. }, Some(_)) => unchanged(ModelOutput::Exists),
            (Self::Create { len }, None) => {
                changed(ModelValue { bytes: vec![0; *len as usize], elements: Vec::new() })
            }
            (Self::Append(elements), _) => {
                let mut value = old();
                for element in elements {
                    value.elements.push((value.bytes.len(), value.bytes.len() + element.len()));
                    value.bytes.extend_from_slice(element);
                }
                changed(value)
            }
            (Self::Push(push), _) if state.is_some() || push.len.is_none() => {
                changed(push.apply(if push.replace { ModelValue::default() } else { old() }))
            }
            (_, None) => unchanged(ModelOutput::Missing),
            (Self::Push(_), Some(_)) => {
                unreachable!("a push to an existing value is handled above")
            }
            (Self::Clear, Some(_)) => changed(ModelValue::default()),
            (Self::Delete, Some(_)) => (None, ModelOutput::Len(0)),
            (Self::Stat, Some(value)) => unchanged(ModelOutput::Len(value.bytes.len() as u64)),
            (Self::Read, Some(value)) => unchanged(ModelOutput::data(&value.bytes)),
            (Self::ReadElements, Some(value)) => {
                let elements = value.elements.iter().map(|(start, end)| &value.bytes[*start..*end]);
                unchanged(ModelOutput::data(&elements.collect::<Vec<_>>().concat()))
            }
        }
    }
}

impl ModelPush {
    fn apply(&self, mut value: ModelValue) -> ModelValue {
        let end = self.parts.iter().map(|(off, data)| *off as usize + data.len()).max();
        let len = self.len.map_or(value.bytes.len().max(end.unwrap_or(0)), |len| len as usize);
        value.bytes.resize(len, 0);
        for (off, data) in &self.parts {
            value.bytes[*off as usize..][..data.len()].copy_from_slice(data);
        }
        if value.elements.last().is_some_and(|(_, end)| len < *end) {
            value.elements.clear();
        }
        value
    }
}
