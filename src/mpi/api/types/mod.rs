//! Datatype handles, and the handlers that construct, query and pack datatypes.
//! [`crate::types`] implements the datatypes themselves.

mod constructors;
mod contents;
mod handles;
mod pack;
mod query;

use std::collections::BTreeMap;

use crate::api::context::CallContext;
use crate::api::handler::{HandlerTable, handlers};
use crate::constants as c;
use crate::error::{MpiError, Result, error};
use crate::handles::HandleTable;
use crate::image::{ImageReader, ImageWriter, Persist, Restored, persist};
use crate::types::{BasicType, Datatype, TypeBudget};

pub const TABLE: HandlerTable = handlers! {
    MPI_Type_contiguous => Now(constructors::contiguous),
    MPI_Type_vector => Now(constructors::vector),
    MPI_Type_create_hvector => Now(constructors::hvector),
    MPI_Type_indexed => Now(constructors::indexed),
    MPI_Type_create_hindexed => Now(constructors::hindexed),
    MPI_Type_create_indexed_block => Now(constructors::indexed_block),
    MPI_Type_create_hindexed_block => Now(constructors::hindexed_block),
    MPI_Type_create_struct => Now(constructors::structure),
    MPI_Type_create_subarray => Now(constructors::subarray),
    MPI_Type_create_darray => Now(constructors::darray),
    MPI_Type_create_resized => Now(constructors::resized),
    MPI_Type_create_f90_real => Now(constructors::f90_real),
    MPI_Type_create_f90_complex => Now(constructors::f90_complex),
    MPI_Type_create_f90_integer => Now(constructors::f90_integer),
    MPI_Type_match_size => Now(constructors::match_size),
    MPI_Type_get_value_index => Now(constructors::value_index),
    MPI_Type_dup => Wait(handles::dup),
    MPI_Type_commit => Now(handles::commit),
    MPI_Type_free => Wait(handles::free),
    MPI_Type_set_name => Now(handles::set_name),
    MPI_Type_get_name => Now(handles::get_name),
    MPI_Type_size => Now(query::size),
    MPI_Type_get_extent => Now(query::extent),
    MPI_Type_get_true_extent => Now(query::true_extent),
    MPI_Type_get_envelope => Now(contents::envelope),
    MPI_Type_get_contents => Now(contents::contents),
    MPI_Pack => Now(pack::pack),
    MPI_Unpack => Now(pack::unpack),
    MPI_Pack_size => Now(pack::pack_size),
    MPI_Pack_external => Now(pack::pack_external),
    MPI_Unpack_external => Now(pack::unpack_external),
    MPI_Pack_external_size => Now(pack::pack_external_size),
    MPI_Get_address => Now(query::address),
    MPI_Aint_add => Value(|_, args| (args.base + args.disp) as i32),
    MPI_Aint_diff => Value(|_, args| (args.addr1 - args.addr2) as i32),
    // Handles and integers have the same representation.
    MPI_Comm_fromint | MPI_Comm_toint => Value(|_, args| args.comm),
    MPI_Errhandler_fromint | MPI_Errhandler_toint => Value(|_, args| args.errhandler),
    MPI_File_fromint | MPI_File_toint => Value(|_, args| args.file),
    MPI_Group_fromint | MPI_Group_toint => Value(|_, args| args.group),
    MPI_Info_fromint | MPI_Info_toint => Value(|_, args| args.info),
    MPI_Message_fromint | MPI_Message_toint => Value(|_, args| args.message),
    MPI_Op_fromint | MPI_Op_toint => Value(|_, args| args.op),
    MPI_Request_fromint | MPI_Request_toint => Value(|_, args| args.request),
    MPI_Session_fromint | MPI_Session_toint => Value(|_, args| args.session),
    MPI_Type_fromint | MPI_Type_toint => Value(|_, args| args.datatype),
    MPI_Win_fromint | MPI_Win_toint => Value(|_, args| args.win),
};

/// A rank's datatype handles.
#[derive(Debug, Default)]
pub struct DatatypeApiState {
    derived: HandleTable<TypeEntry, 5>,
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

persist! { struct TypeEntry { datatype, committed, permanent, name } }

impl Persist for DatatypeApiState {
    fn save(&self, image: &mut ImageWriter) {
        let Self { derived, predefined, f90, budget: _ } = self;
        image.write(derived).write(predefined).write(f90);
    }

    fn restore(image: &mut ImageReader) -> Restored<Self> {
        let (derived, predefined, f90) = image.read()?;
        Ok(Self { derived, predefined, f90, budget: image.type_budget.clone() })
    }
}
