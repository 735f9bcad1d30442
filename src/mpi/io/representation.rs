//! Data representations, and the layout that a datatype has in a file that uses one.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::constants as c;
use crate::error::{MpiError, Result};
use crate::image::persist;
use crate::types::{BasicType, Datatype, TypeBudget, TypeRecipe};

#[derive(Debug, Clone)]
pub enum DataRepresentation {
    Native,
    /// The same as `Native`, because all ranks have the same architecture.
    Internal,
    External32,
    User(Arc<UserDatarep>),
}

/// The arguments of `MPI_Register_datarep`. Callbacks are indices in the function table, or 0.
#[derive(Debug)]
pub struct UserDatarep {
    pub name: Vec<u8>,
    pub read_function: u32,
    pub write_function: u32,
    pub extent_function: u32,
    pub extra_state: u64,
    /// Whether the conversion functions take an `MPI_Count`.
    pub large: bool,
    /// The results of the extent function so far.
    pub extents: Mutex<BTreeMap<BasicType, u64>>,
}

impl DataRepresentation {
    /// Like ROMIO, accepts the predefined names in any case.
    pub fn predefined(name: &[u8]) -> Option<Self> {
        let all = [Self::Native, Self::Internal, Self::External32];
        all.into_iter().find(|known| known.name().eq_ignore_ascii_case(name))
    }

    pub fn name(&self) -> &[u8] {
        match self {
            Self::Native => b"native",
            Self::Internal => b"internal",
            Self::External32 => b"external32",
            Self::User(user) => &user.name,
        }
    }

    /// Returns a datatype of bytes with the layout that `datatype` has in the file. Displacements
    /// that are multiples of an extent are scaled, and those in bytes are not, as the standard
    /// specifies. A user-defined representation must know the extents of all [`scalar_types`].
    pub fn file_layout(&self, datatype: &Datatype, budget: &TypeBudget) -> Result<Datatype> {
        match self {
            Self::Native | Self::Internal => Ok(datatype.clone()),
            _ => self.rebuild(datatype, budget, &mut HashMap::new()),
        }
    }

    /// `done` keeps the cost linear if components are shared.
    fn rebuild(
        &self,
        datatype: &Datatype,
        budget: &TypeBudget,
        done: &mut HashMap<usize, Datatype>,
    ) -> Result<Datatype> {
        if let Some(known) = done.get(&identity(datatype)) {
            return Ok(known.clone());
        }
        let (recipe, components) = match leaf_type(datatype) {
            Some(basic) => {
                let size = scalars(basic).map(|it| self.scalar_size(it)).sum::<Result<u64>>()?;
                (TypeRecipe::Contiguous { count: size.cast_signed() }, vec![Datatype::byte()])
            }
            None => {
                let components = datatype.components().iter();
                let components = components.map(|component| self.rebuild(component, budget, done));
                (datatype.recipe().clone(), components.collect::<Result<Vec<_>>>()?)
            }
        };
        let rebuilt = Datatype::derive(recipe, components, datatype.is_large(), budget)?;
        done.insert(identity(datatype), rebuilt.clone());
        Ok(rebuilt)
    }

    fn scalar_size(&self, basic: BasicType) -> Result<u64> {
        match self {
            Self::Native | Self::Internal => Ok(basic.size()),
            Self::External32 => Ok(basic.external_size()),
            Self::User(user) => user.extents.lock().get(&basic).copied().ok_or_else(|| {
                MpiError::new(c::MPI_ERR_INTERN, format!("{} has no file extent", basic.name()))
            }),
        }
    }
}

/// Returns the predefined types from which a datatype was constructed, with pairs split.
pub fn scalar_types(datatype: &Datatype) -> BTreeSet<BasicType> {
    let (mut found, mut seen, mut pending) = (BTreeSet::new(), HashSet::new(), vec![datatype]);
    while let Some(next) = pending.pop() {
        if seen.insert(identity(next)) {
            found.extend(leaf_type(next).into_iter().flat_map(scalars));
            pending.extend(next.components());
        }
    }
    found
}

fn identity(datatype: &Datatype) -> usize {
    std::ptr::from_ref(&**datatype).addr()
}

/// Returns the predefined type of a named or a parameterised Fortran datatype.
fn leaf_type(datatype: &Datatype) -> Option<BasicType> {
    datatype.uniform_type().filter(|_| datatype.components().is_empty())
}

fn scalars(basic: BasicType) -> impl Iterator<Item = BasicType> {
    let parts = match basic.pair() {
        Some((value, index)) => [Some(value), Some(index)],
        None => [Some(basic), None],
    };
    parts.into_iter().flatten()
}

persist! {
    enum DataRepresentation { 0 => Native, 1 => Internal, 2 => External32, 3 => User(user) }
}
persist! {
    struct UserDatarep {
        name, read_function, write_function, extent_function, extra_state, large, extents,
    }
}
