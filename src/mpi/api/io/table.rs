//! The I/O handlers, by function name.

use super::access::{self, AccessForm, Positioning, Synchronism};
use super::{control, datarep, open, pointers, views};
use crate::dispatch::MpiHandler::{Now, Wait};
use crate::dispatch::{HandlerTable, waits};
use crate::io::mode::AccessDirection;

macro_rules! data_access {
    ($is_collective:literal, $direction:ident, $positioning:ident, $synchronism:ident) => {
        Wait(|cx, args| {
            let form = AccessForm {
                direction: AccessDirection::$direction,
                positioning: Positioning::$positioning,
                synchronism: Synchronism::$synchronism,
                is_collective: $is_collective,
            };
            Box::pin(access::start(cx, args, form))
        })
    };
}

macro_rules! independent {
    ($($form:ident),*) => { data_access!(false, $($form),*) };
}

macro_rules! collective {
    ($($form:ident),*) => { data_access!(true, $($form),*) };
}

pub const TABLE: HandlerTable = &[
    ("MPI_File_open", waits!(open::open)),
    ("MPI_File_close", waits!(open::close)),
    ("MPI_File_delete", waits!(open::delete)),
    ("MPI_File_set_size", waits!(control::set_size)),
    ("MPI_File_preallocate", waits!(control::preallocate)),
    ("MPI_File_get_size", waits!(control::get_size)),
    ("MPI_File_get_group", Now(control::get_group)),
    ("MPI_File_get_amode", Now(control::get_amode)),
    ("MPI_File_set_info", waits!(control::set_info)),
    ("MPI_File_get_info", Now(control::get_info)),
    ("MPI_File_set_atomicity", waits!(control::set_atomicity)),
    ("MPI_File_get_atomicity", Now(control::get_atomicity)),
    ("MPI_File_sync", waits!(control::sync)),
    ("MPI_File_set_view", waits!(views::set_view)),
    ("MPI_File_get_view", Now(views::get_view)),
    ("MPI_File_get_type_extent", waits!(views::get_type_extent)),
    ("MPI_File_get_byte_offset", Now(pointers::get_byte_offset)),
    ("MPI_File_seek", waits!(pointers::seek)),
    ("MPI_File_get_position", Now(pointers::get_position)),
    ("MPI_File_seek_shared", waits!(pointers::seek_shared)),
    ("MPI_File_get_position_shared", waits!(pointers::get_position_shared)),
    ("MPI_Register_datarep", Now(datarep::register)),
    ("MPI_File_read_at", independent!(Read, Explicit, Blocking)),
    ("MPI_File_iread_at", independent!(Read, Explicit, Nonblocking)),
    ("MPI_File_read_at_all", collective!(Read, Explicit, Blocking)),
    ("MPI_File_iread_at_all", collective!(Read, Explicit, Nonblocking)),
    ("MPI_File_read_at_all_begin", collective!(Read, Explicit, Split)),
    ("MPI_File_read_at_all_end", waits!(access::end_split)),
    ("MPI_File_read", independent!(Read, Individual, Blocking)),
    ("MPI_File_iread", independent!(Read, Individual, Nonblocking)),
    ("MPI_File_read_all", collective!(Read, Individual, Blocking)),
    ("MPI_File_iread_all", collective!(Read, Individual, Nonblocking)),
    ("MPI_File_read_all_begin", collective!(Read, Individual, Split)),
    ("MPI_File_read_all_end", waits!(access::end_split)),
    ("MPI_File_read_shared", independent!(Read, Shared, Blocking)),
    ("MPI_File_iread_shared", independent!(Read, Shared, Nonblocking)),
    ("MPI_File_read_ordered", collective!(Read, Shared, Blocking)),
    ("MPI_File_read_ordered_begin", collective!(Read, Shared, Split)),
    ("MPI_File_read_ordered_end", waits!(access::end_split)),
    ("MPI_File_write_at", independent!(Write, Explicit, Blocking)),
    ("MPI_File_iwrite_at", independent!(Write, Explicit, Nonblocking)),
    ("MPI_File_write_at_all", collective!(Write, Explicit, Blocking)),
    ("MPI_File_iwrite_at_all", collective!(Write, Explicit, Nonblocking)),
    ("MPI_File_write_at_all_begin", collective!(Write, Explicit, Split)),
    ("MPI_File_write_at_all_end", waits!(access::end_split)),
    ("MPI_File_write", independent!(Write, Individual, Blocking)),
    ("MPI_File_iwrite", independent!(Write, Individual, Nonblocking)),
    ("MPI_File_write_all", collective!(Write, Individual, Blocking)),
    ("MPI_File_iwrite_all", collective!(Write, Individual, Nonblocking)),
    ("MPI_File_write_all_begin", collective!(Write, Individual, Split)),
    ("MPI_File_write_all_end", waits!(access::end_split)),
    ("MPI_File_write_shared", independent!(Write, Shared, Blocking)),
    ("MPI_File_iwrite_shared", independent!(Write, Shared, Nonblocking)),
    ("MPI_File_write_ordered", collective!(Write, Shared, Blocking)),
    ("MPI_File_write_ordered_begin", collective!(Write, Shared, Split)),
    ("MPI_File_write_ordered_end", waits!(access::end_split)),
];
