//! Groups, communicators and attribute caching.

mod basics;
pub mod construct;
mod create;
mod duplicate;
mod groups;
mod inter;
mod keys;
mod names;
mod predefined;
mod split;

pub use construct::{CommPlan, ParentComm, clear_handle, exchange_plans, intracomm, write_comm};
pub use split::split_by_color;

use crate::api::attributes;
use crate::api::handler::{HandlerTable, handlers};
use crate::attributes::AttributeOwner::{Comm, Type, Win};
use crate::constants as c;
use crate::error::MpiError;
use crate::group::ProcessGroup;
use crate::image::persist;

pub const TABLE: HandlerTable = handlers! {
    MPI_Group_size => Now(groups::size),
    MPI_Group_rank => Now(groups::rank),
    MPI_Group_translate_ranks => Now(groups::translate_ranks),
    MPI_Group_compare => Now(groups::compare),
    MPI_Group_union => Now(|cx, args| groups::combine(cx, args, ProcessGroup::union)),
    MPI_Group_intersection => Now(|cx, args| groups::combine(cx, args, ProcessGroup::intersection)),
    MPI_Group_difference => Now(|cx, args| groups::combine(cx, args, ProcessGroup::difference)),
    MPI_Group_incl => Now(groups::incl),
    MPI_Group_excl => Now(groups::excl),
    MPI_Group_range_incl => Now(groups::range_incl),
    MPI_Group_range_excl => Now(groups::range_excl),
    MPI_Group_free => Now(groups::free),
    MPI_Group_from_session_pset => Now(groups::from_session_pset),
    MPI_Comm_group => Now(groups::of_comm),
    MPI_Comm_remote_group => Now(groups::remote_of_comm),
    MPI_Comm_rank => Now(basics::rank),
    MPI_Comm_size => Now(basics::size),
    MPI_Comm_remote_size => Now(basics::remote_size),
    MPI_Comm_test_inter => Now(basics::test_inter),
    MPI_Comm_compare => Now(basics::compare),
    MPI_Comm_free => Wait(basics::free),
    MPI_Comm_disconnect => Wait(basics::disconnect),
    MPI_Comm_set_name => Now(names::set_name),
    MPI_Comm_get_name => Now(names::get_name),
    MPI_Comm_set_info => Now(names::set_info),
    MPI_Comm_get_info => Now(names::get_info),
    MPI_Comm_dup => Wait(duplicate::dup),
    MPI_Comm_dup_with_info => Wait(duplicate::dup_with_info),
    MPI_Comm_idup => Wait(duplicate::idup),
    MPI_Comm_idup_with_info => Wait(duplicate::idup_with_info),
    MPI_Comm_create => Wait(create::create),
    MPI_Comm_create_group => Wait(create::create_group),
    MPI_Comm_create_from_group => Wait(create::create_from_group),
    MPI_Comm_split => Wait(split::split),
    MPI_Comm_split_type => Wait(split::split_type),
    MPI_Intercomm_create => Wait(inter::create),
    MPI_Intercomm_create_from_groups => Wait(inter::create_from_groups),
    MPI_Intercomm_merge => Wait(inter::merge),
    MPI_Comm_create_keyval => Now(|cx, args| keys::create(cx, args, Comm)),
    MPI_Type_create_keyval => Now(|cx, args| keys::create(cx, args, Type)),
    MPI_Win_create_keyval => Now(|cx, args| keys::create(cx, args, Win)),
    MPI_Keyval_create => Now(|cx, args| keys::create(cx, args, Comm)),
    MPI_Comm_free_keyval => Now(|cx, args| keys::free(cx, args.keyval, Comm)),
    MPI_Type_free_keyval => Now(|cx, args| keys::free(cx, args.keyval, Type)),
    MPI_Win_free_keyval => Now(|cx, args| keys::free(cx, args.keyval, Win)),
    MPI_Keyval_free => Now(|cx, args| keys::free(cx, args.keyval, Comm)),
    MPI_Comm_set_attr | MPI_Attr_put => Wait(attributes::set_comm),
    MPI_Type_set_attr => Wait(attributes::set_type),
    MPI_Comm_get_attr | MPI_Attr_get => Wait(predefined::get_attribute),
    MPI_Type_get_attr => Wait(attributes::get_type),
    MPI_Comm_delete_attr | MPI_Attr_delete => Wait(attributes::delete_comm),
    MPI_Type_delete_attr => Wait(attributes::delete_type),
};

/// A rank's context allocator and attribute state.
#[derive(Debug, Default)]
pub struct CommApiState {
    /// The number of contexts that this rank has allocated.
    allocated_contexts: u64,
    /// The address of the guest memory that holds the values of the predefined attributes.
    predefined: Option<u32>,
}

impl CommApiState {
    /// Allocates a context id. It contains the world rank, so it is unique in the job without any
    /// communication.
    pub fn allocate_context(&mut self, world_rank: u32) -> u64 {
        self.allocated_contexts += 1;
        context_base(world_rank) | (self.allocated_contexts << 1)
    }
}

fn context_base(world_rank: u32) -> u64 {
    (u64::from(world_rank) + 1) << 40
}

/// Returns the context of the `MPI_COMM_WORLD` that starts at this world rank. No rank allocates it.
pub fn world_context(first: u32) -> u64 {
    if first == 0 { 0 } else { context_base(first) }
}

fn too_many_handles() -> MpiError {
    MpiError::new(c::MPI_ERR_NO_MEM, "too many communicators or groups; free those that are unused")
}

persist! { struct CommApiState { allocated_contexts, predefined } }
