//! The constructor arguments of a datatype, and their encoding for `MPI_Type_get_contents`.

use crate::constants as c;
use crate::image::persist;

/// A datatype constructor and its arguments, except for the input datatypes.
/// [`Datatype::derive`](super::Datatype::derive) validates the counts and lengths.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TypeRecipe {
    Named,
    Dup,
    Contiguous { count: i64 },
    Vector { count: i64, length: i64, stride: i64 },
    Hvector { count: i64, length: i64, stride: i64 },
    Indexed { lengths: Vec<i64>, displacements: Vec<i64> },
    Hindexed { lengths: Vec<i64>, displacements: Vec<i64> },
    IndexedBlock { length: i64, displacements: Vec<i64> },
    HindexedBlock { length: i64, displacements: Vec<i64> },
    Struct { lengths: Vec<i64>, displacements: Vec<i64> },
    Subarray(SubarrayArgs),
    Darray(DarrayArgs),
    Resized { lb: i64, extent: i64 },
    F90Real { p: i32, r: i32 },
    F90Complex { p: i32, r: i32 },
    F90Integer { r: i32 },
}

/// The arguments of `MPI_Type_create_subarray`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SubarrayArgs {
    pub sizes: Vec<i64>,
    pub subsizes: Vec<i64>,
    pub starts: Vec<i64>,
    pub order: i32,
}

/// The arguments of `MPI_Type_create_darray`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DarrayArgs {
    pub size: i32,
    pub rank: i32,
    pub gsizes: Vec<i64>,
    pub distribs: Vec<i64>,
    pub dargs: Vec<i64>,
    pub psizes: Vec<i64>,
    pub order: i32,
}

/// The integer arrays that `MPI_Type_get_contents` returns.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ContentsArrays {
    /// `array_of_integers`.
    pub integers: Vec<i64>,
    /// `array_of_addresses`.
    pub addresses: Vec<i64>,
    /// `array_of_large_counts`, which is empty unless a large-count function created the datatype.
    pub counts: Vec<i64>,
}

impl TypeRecipe {
    /// The `MPI_COMBINER_*` constant of the constructor.
    pub fn combiner(&self) -> i32 {
        match self {
            Self::Named => c::MPI_COMBINER_NAMED,
            Self::Dup => c::MPI_COMBINER_DUP,
            Self::Contiguous { .. } => c::MPI_COMBINER_CONTIGUOUS,
            Self::Vector { .. } => c::MPI_COMBINER_VECTOR,
            Self::Hvector { .. } => c::MPI_COMBINER_HVECTOR,
            Self::Indexed { .. } => c::MPI_COMBINER_INDEXED,
            Self::Hindexed { .. } => c::MPI_COMBINER_HINDEXED,
            Self::IndexedBlock { .. } => c::MPI_COMBINER_INDEXED_BLOCK,
            Self::HindexedBlock { .. } => c::MPI_COMBINER_HINDEXED_BLOCK,
            Self::Struct { .. } => c::MPI_COMBINER_STRUCT,
            Self::Subarray(_) => c::MPI_COMBINER_SUBARRAY,
            Self::Darray(_) => c::MPI_COMBINER_DARRAY,
            Self::Resized { .. } => c::MPI_COMBINER_RESIZED,
            Self::F90Real { .. } => c::MPI_COMBINER_F90_REAL,
            Self::F90Complex { .. } => c::MPI_COMBINER_F90_COMPLEX,
            Self::F90Integer { .. } => c::MPI_COMBINER_F90_INTEGER,
        }
    }

    /// Returns the arguments in the order of the standard. If `large` is set, all `MPI_Count`
    /// arguments go to `counts`.
    pub fn contents(&self, large: bool) -> ContentsArrays {
        let (mut integers, mut addresses) = (Vec::new(), Vec::new());
        let mut narrow = Vec::new();
        match self {
            Self::Named | Self::Dup => {}
            Self::Contiguous { count } => integers.push(*count),
            Self::Vector { count, length, stride } => {
                integers.extend([*count, *length, *stride]);
            }
            Self::Hvector { count, length, stride } => {
                integers.extend([*count, *length]);
                addresses.push(*stride);
            }
            Self::Indexed { lengths, displacements } => {
                integers.push(array_len(displacements));
                integers.extend(lengths.iter().chain(displacements));
            }
            Self::Hindexed { lengths, displacements } | Self::Struct { lengths, displacements } => {
                integers.push(array_len(displacements));
                integers.extend(lengths);
                addresses.extend(displacements);
            }
            Self::IndexedBlock { length, displacements } => {
                integers.extend([array_len(displacements), *length]);
                integers.extend(displacements);
            }
            Self::HindexedBlock { length, displacements } => {
                integers.extend([array_len(displacements), *length]);
                addresses.extend(displacements);
            }
            Self::Subarray(array) => return array.contents(large),
            Self::Darray(array) => return array.contents(large),
            Self::Resized { lb, extent } => addresses.extend([*lb, *extent]),
            Self::F90Real { p, r } | Self::F90Complex { p, r } => {
                narrow.extend([i64::from(*p), i64::from(*r)]);
            }
            Self::F90Integer { r } => narrow.push(i64::from(*r)),
        }
        match large {
            true => ContentsArrays {
                integers: narrow,
                addresses: Vec::new(),
                counts: integers.into_iter().chain(addresses).collect(),
            },
            false => {
                integers.extend(narrow);
                ContentsArrays { integers, addresses, counts: Vec::new() }
            }
        }
    }

    /// The number of array elements that the recipe stores.
    pub fn stored_len(&self) -> usize {
        match self {
            Self::Indexed { lengths, displacements }
            | Self::Hindexed { lengths, displacements }
            | Self::Struct { lengths, displacements } => lengths.len() + displacements.len(),
            Self::IndexedBlock { displacements, .. }
            | Self::HindexedBlock { displacements, .. } => displacements.len(),
            Self::Subarray(array) => 3 * array.sizes.len(),
            Self::Darray(array) => 4 * array.gsizes.len(),
            _ => 0,
        }
    }
}

fn array_len(array: &[i64]) -> i64 {
    i64::try_from(array.len()).unwrap_or(i64::MAX)
}

impl SubarrayArgs {
    fn contents(&self, large: bool) -> ContentsArrays {
        let sizes = self.sizes.iter().chain(&self.subsizes).chain(&self.starts).copied();
        let (counts, sizes) = match large {
            true => (sizes.collect(), Vec::new()),
            false => (Vec::new(), sizes.collect()),
        };
        let mut integers = vec![array_len(&self.sizes)];
        integers.extend(sizes);
        integers.push(i64::from(self.order));
        ContentsArrays { integers, counts, ..ContentsArrays::default() }
    }
}

impl DarrayArgs {
    fn contents(&self, large: bool) -> ContentsArrays {
        let (counts, sizes) = match large {
            true => (self.gsizes.clone(), Vec::new()),
            false => (Vec::new(), self.gsizes.clone()),
        };
        let mut integers =
            vec![i64::from(self.size), i64::from(self.rank), array_len(&self.gsizes)];
        integers.extend(sizes);
        integers.extend(self.distribs.iter().chain(&self.dargs).chain(&self.psizes));
        integers.push(i64::from(self.order));
        ContentsArrays { integers, counts, ..ContentsArrays::default() }
    }
}

persist! {
    enum TypeRecipe {
        0 => Named,
        1 => Dup,
        2 => Contiguous { count },
        3 => Vector { count, length, stride },
        4 => Hvector { count, length, stride },
        5 => Indexed { lengths, displacements },
        6 => Hindexed { lengths, displacements },
        7 => IndexedBlock { length, displacements },
        8 => HindexedBlock { length, displacements },
        9 => Struct { lengths, displacements },
        10 => Subarray(array),
        11 => Darray(array),
        12 => Resized { lb, extent },
        13 => F90Real { p, r },
        14 => F90Complex { p, r },
        15 => F90Integer { r },
    }
}
persist! {
    struct SubarrayArgs { sizes, subsizes, starts, order }
    if |it| [it.subsizes.len(), it.starts.len()] == [it.sizes.len(); 2]
}
persist! {
    struct DarrayArgs { size, rank, gsizes, distribs, dargs, psizes, order }
    if |it| it.psizes.len() == it.gsizes.len()
}
