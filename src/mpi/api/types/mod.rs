//! Datatype handles, and the handlers that construct, query and pack datatypes.
//! [`crate::types`] implements the datatypes themselves.

mod constructors;
mod contents;
mod handles;
mod pack;
mod query;

use std::collections::BTreeMap;

use crate::constants as c;
use crate::context::{CallArguments, CallContext};
use crate::dispatch::{HandlerTable, MpiHandler, waits};
use crate::error::{MpiError, Result, error};
use crate::handles::HandleTable;
use crate::types::{BasicType, Datatype, TypeBudget};

pub const TABLE: HandlerTable = &[
    ("MPI_Type_contiguous", MpiHandler::Now(constructors::contiguous)),
    ("MPI_Type_vector", MpiHandler::Now(constructors::vector)),
    ("MPI_Type_create_hvector", MpiHandler::Now(constructors::hvector)),
    ("MPI_Type_indexed", MpiHandler::Now(constructors::indexed)),
    ("MPI_Type_create_hindexed", MpiHandler::Now(constructors::hindexed)),
    ("MPI_Type_create_indexed_block", MpiHandler::Now(constructors::indexed_block)),
    ("MPI_Type_create_hindexed_block", MpiHandler::Now(constructors::hindexed_block)),
    ("MPI_Type_create_struct", MpiHandler::Now(constructors::structure)),
    ("MPI_Type_create_subarray", MpiHandler::Now(constructors::subarray)),
    ("MPI_Type_create_darray", MpiHandler::Now(constructors::darray)),
    ("MPI_Type_create_resized", MpiHandler::Now(constructors::resized)),
    ("MPI_Type_create_f90_real", MpiHandler::Now(constructors::f90_real)),
    ("MPI_Type_create_f90_complex", MpiHandler::Now(constructors::f90_complex)),
    ("MPI_Type_create_f90_integer", MpiHandler::Now(constructors::f90_integer)),
    ("MPI_Type_match_size", MpiHandler::Now(constructors::match_size)),
    ("MPI_Type_get_value_index", MpiHandler::Now(constructors::value_index)),
    ("MPI_Type_dup", waits!(handles::dup)),
    ("MPI_Type_commit", MpiHandler::Now(handles::commit)),
    ("MPI_Type_free", waits!(handles::free)),
    ("MPI_Type_set_name", MpiHandler::Now(handles::set_name)),
    ("MPI_Type_get_name", MpiHandler::Now(handles::get_name)),
    ("MPI_Type_size", MpiHandler::Now(query::size)),
    ("MPI_Type_size_x", MpiHandler::Now(query::size_x)),
    ("MPI_Type_get_extent", MpiHandler::Now(query::extent)),
    ("MPI_Type_get_extent_x", MpiHandler::Now(query::extent_x)),
    ("MPI_Type_get_true_extent", MpiHandler::Now(query::true_extent)),
    ("MPI_Type_get_true_extent_x", MpiHandler::Now(query::true_extent_x)),
    ("MPI_Type_get_envelope", MpiHandler::Now(contents::envelope)),
    ("MPI_Type_get_contents", MpiHandler::Now(contents::contents)),
    ("MPI_Pack", MpiHandler::Now(pack::pack)),
    ("MPI_Unpack", MpiHandler::Now(pack::unpack)),
    ("MPI_Pack_size", MpiHandler::Now(pack::pack_size)),
    ("MPI_Pack_external", MpiHandler::Now(pack::pack_external)),
    ("MPI_Unpack_external", MpiHandler::Now(pack::unpack_external)),
    ("MPI_Pack_external_size", MpiHandler::Now(pack::pack_external_size)),
    ("MPI_Get_address", MpiHandler::Now(query::address)),
    ("MPI_Aint_add", MpiHandler::Value(query::aint_add)),
    ("MPI_Aint_diff", MpiHandler::Value(query::aint_diff)),
    ("MPI_Comm_fromint", MpiHandler::Value(identity)),
    ("MPI_Comm_toint", MpiHandler::Value(identity)),
    ("MPI_Errhandler_fromint", MpiHandler::Value(identity)),
    ("MPI_Errhandler_toint", MpiHandler::Value(identity)),
    ("MPI_File_fromint", MpiHandler::Value(identity)),
    ("MPI_File_toint", MpiHandler::Value(identity)),
    ("MPI_Group_fromint", MpiHandler::Value(identity)),
    ("MPI_Group_toint", MpiHandler::Value(identity)),
    ("MPI_Info_fromint", MpiHandler::Value(identity)),
    ("MPI_Info_toint", MpiHandler::Value(identity)),
    ("MPI_Message_fromint", MpiHandler::Value(identity)),
    ("MPI_Message_toint", MpiHandler::Value(identity)),
    ("MPI_Op_fromint", MpiHandler::Value(identity)),
    ("MPI_Op_toint", MpiHandler::Value(identity)),
    ("MPI_Request_fromint", MpiHandler::Value(identity)),
    ("MPI_Request_toint", MpiHandler::Value(identity)),
    ("MPI_Session_fromint", MpiHandler::Value(identity)),
    ("MPI_Session_toint", MpiHandler::Value(identity)),
    ("MPI_Type_fromint", MpiHandler::Value(identity)),
    ("MPI_Type_toint", MpiHandler::Value(identity)),
    ("MPI_Win_fromint", MpiHandler::Value(identity)),
    ("MPI_Win_toint", MpiHandler::Value(identity)),
];

/// A rank's datatype handles.
#[derive(Debug)]
pub struct DatatypeApiState {
    derived: HandleTable<TypeEntry>,
    /// Entries for the predefined datatypes that the program has modified, such as by renaming
    /// them.
    predefined: BTreeMap<i32, TypeEntry>,
    /// The handles of parameterised Fortran types, by combiner, precision and range. They count as
    /// predefined.
    f90: BTreeMap<(i32, i32, i32), i32>,
    budget: TypeBudget,
}

#[derive(Debug)]
pub struct TypeEntry {
    pub datatype: Datatype,
    /// Whether it may be used for communication.
    pub committed: bool,
    /// Whether it must not be freed.
    pub permanent: bool,
    /// Excludes the terminating NUL.
    pub name: Vec<u8>,
}

impl Default for DatatypeApiState {
    fn default() -> Self {
        Self {
            derived: HandleTable::new(5),
            predefined: BTreeMap::new(),
            f90: BTreeMap::new(),
            budget: TypeBudget::default(),
        }
    }
}

impl TypeEntry {
    fn new(datatype: Datatype, committed: bool) -> Self {
        Self { datatype, committed, permanent: false, name: Vec::new() }
    }
}

impl DatatypeApiState {
    /// Returns the entry of a handle. A predefined datatype gets its entry on first use.
    pub fn entry_mut(&mut self, handle: i32) -> Result<&mut TypeEntry> {
        match BasicType::from_handle(handle).zip(Datatype::predefined(handle)) {
            None => self.derived.get_mut(handle).ok_or_else(|| invalid_datatype(handle)),
            Some((basic, datatype)) => Ok(self.predefined.entry(handle).or_insert_with(|| {
                let name = basic.name().as_bytes().to_vec();
                TypeEntry { permanent: true, name, ..TypeEntry::new(datatype, true) }
            })),
        }
    }

    /// Returns `None` for an invalid handle, and for a predefined datatype that was never modified.
    pub fn entry(&self, handle: i32) -> Option<&TypeEntry> {
        self.predefined.get(&handle).or_else(|| self.derived.get(handle))
    }

    /// Resolves a handle, whether or not the datatype is committed.
    pub fn get(&self, handle: i32) -> Result<Datatype> {
        match Datatype::predefined(handle) {
            Some(datatype) => Ok(datatype),
            None => match self.derived.get(handle) {
                Some(entry) => Ok(entry.datatype.clone()),
                None => Err(invalid_datatype(handle)),
            },
        }
    }

    /// Resolves the handle of a datatype that must be committed.
    pub fn get_committed(&self, handle: i32) -> Result<Datatype> {
        match Datatype::predefined(handle) {
            Some(datatype) => Ok(datatype),
            None => match self.derived.get(handle) {
                Some(entry) if entry.committed => Ok(entry.datatype.clone()),
                Some(_) => error(c::MPI_ERR_TYPE, format!("datatype {handle:#x} is not committed")),
                None => Err(invalid_datatype(handle)),
            },
        }
    }

    fn insert(&mut self, entry: TypeEntry) -> Result<i32> {
        match self.derived.insert(entry) {
            Some(handle) => Ok(handle),
            None => error(c::MPI_ERR_NO_MEM, "too many datatypes"),
        }
    }
}

fn invalid_datatype(handle: i32) -> MpiError {
    let reason = match handle {
        c::MPI_DATATYPE_NULL => "invalid datatype MPI_DATATYPE_NULL".to_owned(),
        _ => format!("invalid datatype {handle:#x}"),
    };
    MpiError::new(c::MPI_ERR_TYPE, reason)
}

/// Resolves a handle for use in communication, which requires a committed datatype.
pub fn committed_datatype(cx: &mut CallContext<'_>, handle: i32) -> Result<Datatype> {
    cx.rank().types.get_committed(handle)
}

/// Resolves a handle, whether or not the datatype is committed.
pub fn any_datatype(cx: &mut CallContext<'_>, handle: i32) -> Result<Datatype> {
    cx.rank().types.get(handle)
}

/// Returns a datatype handle to pass to a user-defined operation: the original one, or a temporary
/// one if the program freed the original while it was in use.
pub fn acquire_handle(cx: &mut CallContext<'_>, original: i32, datatype: &Datatype) -> Result<i32> {
    let types = &mut cx.rank().types;
    match types.get(original) {
        Ok(current) if current == *datatype => Ok(original),
        _ => types.insert(TypeEntry::new(datatype.clone(), true)),
    }
}

/// Frees the handle from [`acquire_handle`] if it was a temporary one.
pub fn release_handle(cx: &mut CallContext<'_>, original: i32, acquired: i32) {
    if acquired != original {
        cx.rank().types.derived.remove(acquired);
    }
}

/// Writes an output argument, which has 64 bits if `wide` is set and 32 bits otherwise.
fn write_output(cx: &CallContext<'_>, address: u32, value: i64, wide: bool) -> Result<()> {
    if address == 0 {
        return error(c::MPI_ERR_ARG, "an output argument is a null pointer");
    }
    cx.memory().write_array(address, &[value], wide)
}

/// Converts between handles and integers, which have the same representation.
fn identity(_cx: &mut CallContext<'_>, args: &CallArguments) -> i64 {
    args.int(0)
}
