//! MPI datatypes: their memory layout, type signature and constructor arguments. This module does
//! not depend on ranks or calls.
//!
//! | File | Responsibility |
//! |---|---|
//! | `basic` | The predefined datatypes |
//! | `recipe` | Constructor arguments, kept for `MPI_Type_get_contents` |
//! | `constructors` | Builds a derived datatype from its constructor arguments |
//! | `map` | A compact type map, and the steps from which all constructors are built |
//! | `layout` | The positions of the data, as loops over contiguous runs |
//! | `signature` | The sequence of predefined types in the data |
//! | `arrays` | Subarrays and distributed arrays |
//! | `copy` | Packing and unpacking |
//! | `external` | The external32 representation |
//!
//! The host memory that a datatype uses depends on the number of its constructor arguments, never
//! on the values of its counts. The datatypes of a rank store at most [`MAX_STORED_ARGUMENTS`] arguments in
//! total.

mod arrays;
mod basic;
mod constructors;
mod copy;
mod external;
mod layout;
mod map;
#[cfg(test)]
mod model_tests;
mod recipe;
mod signature;
#[cfg(test)]
mod types_tests;

use std::sync::{Arc, OnceLock};

use faasm_util::budget::{ByteBudget, ByteShare};

use super::constants as c;
pub use basic::BasicType;
pub use constructors::find_f90;
pub use external::{decode as decode_external, encode as encode_external};
pub use layout::LayoutVisitor;
use map::TypeMap;
pub use recipe::{DarrayArgs, SubarrayArgs, TypeRecipe};

/// The maximum number of constructor arguments (integers and datatypes) that a rank's datatypes may
/// store. Each uses up to 50 bytes of host memory.
pub const MAX_STORED_ARGUMENTS: u64 = 4 << 20;
/// The maximum nesting depth of datatypes, which bounds the stack that a traversal needs.
pub const MAX_DEPTH: u32 = 200;

/// An immutable datatype, which is cheap to clone.
#[derive(Debug, Clone)]
pub struct Datatype(DatatypeStorage);

#[derive(Debug, Clone)]
enum DatatypeStorage {
    /// Has no reference count, because all ranks share it.
    Predefined(&'static DatatypeInner),
    Derived(Arc<DatatypeInner>),
}

/// The contents of a [`Datatype`], which are accessed through its methods.
#[derive(Debug)]
pub struct DatatypeInner {
    map: TypeMap,
    size: u64,
    extent: i64,
    predefined_type: Option<BasicType>,
    recipe: TypeRecipe,
    components: Vec<Datatype>,
    /// Whether a large-count (`_c`) function created it.
    large: bool,
    depth: u32,
    _share: Option<ByteShare>,
}

impl std::ops::Deref for Datatype {
    type Target = DatatypeInner;

    fn deref(&self) -> &DatatypeInner {
        match &self.0 {
            DatatypeStorage::Predefined(inner) => inner,
            DatatypeStorage::Derived(inner) => inner,
        }
    }
}

/// Compares identity, not layout.
impl PartialEq for Datatype {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq::<DatatypeInner>(&**self, &**other)
    }
}

impl Eq for Datatype {}

impl Datatype {
    pub fn predefined(handle: i32) -> Option<Self> {
        static ALL: OnceLock<Vec<Option<DatatypeInner>>> = OnceLock::new();
        let all = ALL.get_or_init(|| {
            let handles = c::MPI_DATATYPE_NULL..c::MPI_DATATYPE_NULL + 0x100;
            handles
                .map(|handle| BasicType::from_handle(handle).map(DatatypeInner::predefined))
                .collect()
        });
        let index = usize::try_from(handle.checked_sub(c::MPI_DATATYPE_NULL)?).ok()?;
        Some(Self(DatatypeStorage::Predefined(all.get(index)?.as_ref()?)))
    }

    /// Returns `MPI_BYTE`.
    pub fn byte() -> Self {
        Self::predefined(c::MPI_BYTE).expect("MPI_BYTE is a predefined datatype")
    }

    /// Returns the predefined type if this datatype is itself predefined.
    pub fn as_predefined(&self) -> Option<BasicType> {
        self.predefined_type
    }

    /// Returns the predefined type of which all the data consists, if there is only one. A pair
    /// such as `MPI_DOUBLE_INT` counts as one type; see [`BasicType::pair`].
    pub fn uniform_type(&self) -> Option<BasicType> {
        self.map.signature.basic()
    }

    /// The number of data bytes in one element.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// The distance in bytes between consecutive elements.
    pub fn extent(&self) -> i64 {
        self.extent
    }

    /// The lower bound, in bytes from an element's address.
    pub fn lb(&self) -> i64 {
        self.map.bounds.lb()
    }

    /// The offset of the first data byte of an element.
    pub fn true_lb(&self) -> i64 {
        self.map.bounds.data().0
    }

    /// The distance from the first data byte of an element to the end of its data.
    pub fn true_extent(&self) -> i64 {
        let (lb, ub) = self.map.bounds.data();
        ub - lb
    }

    /// Whether the data of any number of elements is contiguous and starts at the buffer address.
    pub fn is_contiguous(&self) -> bool {
        match self.map.layout.as_run() {
            Some((offset, len)) => offset == 0 && u64::try_from(self.extent) == Ok(len),
            None => false,
        }
    }

    /// Returns the offset and length of the data of `count` elements, if it is contiguous.
    pub fn contiguous_range(&self, count: u64) -> Option<(i64, u64)> {
        let (offset, len) = self.map.layout.as_run()?;
        let is_single_run = count <= 1 || u64::try_from(self.extent) == Ok(len);
        if is_single_run { Some((offset, len.checked_mul(count)?)) } else { None }
    }

    /// Returns the number of basic elements in `bytes` bytes of data, for `MPI_Get_elements`. A
    /// pair counts as two. Returns `None` if the last one is incomplete.
    pub fn elements_in(&self, bytes: u64) -> Option<u64> {
        self.map.signature.elements_in(bytes)
    }

    /// The number of basic elements in one element of this datatype.
    pub fn elements(&self) -> u64 {
        self.map.signature.elements
    }

    /// Returns the number of elements in `bytes` bytes of data, for `MPI_Get_count`. Returns `None`
    /// if the last one is incomplete.
    pub fn count_in(&self, bytes: u64) -> Option<u64> {
        match (bytes, self.size) {
            (0, _) => Some(0),
            (_, 0) => None,
            (bytes, size) => (bytes % size == 0).then_some(bytes / size),
        }
    }

    /// Returns the size of the first `elements` basic elements, for `MPI_Status_set_elements`.
    /// Returns `None` on overflow.
    pub fn bytes_of(&self, elements: u64) -> Option<u64> {
        self.map.signature.bytes_of(elements)
    }

    /// The run-length encoded type signature of one element.
    pub fn signature(&self) -> impl Iterator<Item = (BasicType, u64)> {
        self.map.signature.runs()
    }

    /// The constructor and its arguments.
    pub fn recipe(&self) -> &TypeRecipe {
        &self.recipe
    }

    /// Whether a large-count (`_c`) function created this datatype.
    pub fn is_large(&self) -> bool {
        self.large
    }

    /// The datatypes from which this one was constructed.
    pub fn components(&self) -> &[Datatype] {
        &self.components
    }

    /// The size of one element in external32.
    pub fn external_size(&self) -> u64 {
        self.map.signature.external
    }
}

impl DatatypeInner {
    fn predefined(basic: BasicType) -> Self {
        let map = TypeMap::basic(basic);
        Self {
            size: map.signature.bytes,
            extent: map.extent(),
            map,
            predefined_type: Some(basic),
            recipe: TypeRecipe::Named,
            components: Vec::new(),
            large: false,
            depth: 0,
            _share: None,
        }
    }
}

/// Limits the number of constructor arguments that a rank's datatypes store.
#[derive(Debug, Clone)]
pub struct TypeBudget(Arc<ByteBudget>);

impl Default for TypeBudget {
    fn default() -> Self {
        Self(ByteBudget::new(MAX_STORED_ARGUMENTS))
    }
}

impl TypeBudget {
    fn reserve(&self, numbers: u64) -> Option<ByteShare> {
        self.0.share(numbers)
    }

    pub fn used(&self) -> u64 {
        self.0.used()
    }
}
