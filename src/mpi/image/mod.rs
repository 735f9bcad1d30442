//! The encoding of a rank's MPI state in a checkpoint.
//!
//! Each type implements [`Persist`] next to its definition, usually through [`persist!`], which
//! must name every field and variant. State that is added later therefore fails to compile until it
//! is either saved or declared to be rebuilt.
//!
//! The state is a graph: a request can keep a freed communicator or datatype alive, and an inbox
//! shares its requests with the table of handles. As in Python's pickle, the contents of an [`Arc`]
//! are written once, and later occurrences refer to them by number.

mod basic;
mod macros;
#[cfg(test)]
mod tests;

use std::any::Any;
use std::collections::HashMap;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use faasm_instance::checkpoint::SaveError;
use faasm_instance::files::FileNamespace;
pub(crate) use macros::persist;

use crate::engine::RankEndpoint;
use crate::memory::RankMemory;
use crate::types::{MAX_DEPTH, TypeBudget};

const IMAGE_VERSION: u64 = 1;
/// Bounds the host memory that a checkpoint needs for a rank's buffered messages.
const MAX_IMAGE_BYTES: usize = 1 << 30;
/// Bounds the stack of the reader. Only datatypes nest deeply.
const MAX_NESTING: u32 = MAX_DEPTH + 8;

/// A part of a rank's state.
pub trait Persist: Sized {
    fn save(&self, image: &mut ImageWriter);
    fn restore(image: &mut ImageReader) -> Restored<Self>;
}

/// Names the part of an image that is invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the MPI state in the checkpoint has an invalid {0}")]
pub struct InvalidImage(pub &'static str);

pub type Restored<T> = Result<T, InvalidImage>;

type SharedObject = Arc<dyn Any + Send + Sync>;

pub struct ImageWriter {
    bytes: Vec<u8>,
    /// The number of each shared object, by its address, which the reference keeps from being
    /// reused.
    shared: HashMap<usize, (u64, SharedObject)>,
    rejection: Option<&'static str>,
}

impl ImageWriter {
    pub fn new() -> Self {
        let mut image = Self { bytes: Vec::new(), shared: HashMap::new(), rejection: None };
        image.write_number(IMAGE_VERSION);
        image
    }

    pub fn write(&mut self, value: &impl Persist) -> &mut Self {
        value.save(self);
        self
    }

    /// Fails the checkpoint. `reason` completes a sentence whose subject is the rank.
    pub fn reject(&mut self, reason: &'static str) {
        self.rejection.get_or_insert(reason);
    }

    pub fn finish(self) -> Result<Bytes, SaveError> {
        match self.rejection {
            Some(reason) => Err(SaveError::Unsupported(reason.to_owned())),
            None => Ok(self.bytes.into()),
        }
    }

    /// Writes LEB128, so the encoding does not depend on the width of a field.
    fn write_number(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.bytes.push(number as u8 | 0x80);
            number >>= 7;
        }
        self.bytes.push(number as u8);
    }

    fn write_bytes(&mut self, bytes: &[u8]) {
        if self.bytes.len() + bytes.len() > MAX_IMAGE_BYTES {
            return self.reject("has more than 1 GiB of buffered MPI data");
        }
        self.write_number(bytes.len() as u64);
        self.bytes.extend_from_slice(bytes);
    }
}

/// Reads an image as untrusted input, and has the resources that restored objects refer to.
pub struct ImageReader {
    rest: Bytes,
    shared: Vec<SharedObject>,
    nesting: u32,
    pub endpoint: Arc<RankEndpoint>,
    pub memory: RankMemory,
    /// `None` if the rank has not mounted its files.
    pub files: Option<Arc<FileNamespace>>,
    /// The budgets of the program's datatypes, and of those that describe files.
    pub type_budget: TypeBudget,
    pub layout_budget: TypeBudget,
}

impl ImageReader {
    pub fn new(bytes: Bytes, endpoint: Arc<RankEndpoint>, memory: RankMemory) -> Restored<Self> {
        let mut image = Self {
            rest: bytes,
            shared: Vec::new(),
            nesting: 0,
            endpoint,
            memory,
            files: None,
            type_budget: TypeBudget::default(),
            layout_budget: TypeBudget::default(),
        };
        require(image.read_number()? == IMAGE_VERSION, "version")?;
        Ok(image)
    }

    pub fn read<T: Persist>(&mut self) -> Restored<T> {
        T::restore(self)
    }

    pub fn finish(self) -> Restored<()> {
        require(self.rest.is_empty(), "length")
    }

    fn read_number(&mut self) -> Restored<u64> {
        let mut number = 0;
        for shift in (0..u64::BITS).step_by(7) {
            let byte = self.rest.try_get_u8().map_err(|_| InvalidImage("length"))?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(InvalidImage("number"))
    }

    /// Reads the length of a sequence, whose items take at least one byte each.
    fn read_len(&mut self) -> Restored<usize> {
        let len = self.read()?;
        require(len <= self.rest.len(), "length").map(|()| len)
    }

    /// Returns a copy, so that one message does not keep the whole image in memory.
    fn read_bytes(&mut self) -> Restored<Vec<u8>> {
        let len = self.read_len()?;
        Ok(self.rest.split_to(len).to_vec())
    }
}

pub fn require(is_valid: bool, what: &'static str) -> Restored<()> {
    if is_valid { Ok(()) } else { Err(InvalidImage(what)) }
}

/// Objects are numbered from 1 in the order in which they end. 0 precedes a new one.
impl<T: Persist + Send + Sync + 'static> Persist for Arc<T> {
    fn save(&self, image: &mut ImageWriter) {
        let address = Arc::as_ptr(self).addr();
        let number = image.shared.get(&address).map_or(0, |(number, _)| *number);
        image.write_number(number);
        if number == 0 {
            T::save(self, image);
            image.shared.insert(address, (image.shared.len() as u64 + 1, self.clone()));
        }
    }

    fn restore(image: &mut ImageReader) -> Restored<Self> {
        if let Some(index) = image.read::<usize>()?.checked_sub(1) {
            let known = image.shared.get(index).and_then(|it| it.clone().downcast().ok());
            return known.ok_or(InvalidImage("reference"));
        }
        require(image.nesting < MAX_NESTING, "depth")?;
        image.nesting += 1;
        let object = Arc::new(T::restore(image)?);
        image.nesting -= 1;
        image.shared.push(object.clone());
        Ok(object)
    }
}

/// A rank's state refers only to its own endpoint.
impl Persist for Arc<RankEndpoint> {
    fn save(&self, _: &mut ImageWriter) {}

    fn restore(image: &mut ImageReader) -> Restored<Self> {
        Ok(image.endpoint.clone())
    }
}

/// A rank's state refers only to its own memory.
impl Persist for RankMemory {
    fn save(&self, _: &mut ImageWriter) {}

    fn restore(image: &mut ImageReader) -> Restored<Self> {
        Ok(image.memory.clone())
    }
}
