//! The I/O handlers, by function name.

use super::access::{self, AccessForm, Positioning, Synchronism};
use super::{control, datarep, open, pointers, views};
use crate::api::handler::{HandlerTable, handlers};
use crate::io::mode::AccessDirection;

pub const TABLE: HandlerTable = handlers! {
    MPI_File_open => Wait(open::open),
    MPI_File_close => Wait(open::close),
    MPI_File_delete => Wait(open::delete),
    MPI_File_set_size => Wait(control::set_size),
    MPI_File_preallocate => Wait(control::preallocate),
    MPI_File_get_size => Wait(control::get_size),
    MPI_File_get_group => Now(control::get_group),
    MPI_File_get_amode => Now(control::get_amode),
    MPI_File_set_info => Wait(control::set_info),
    MPI_File_get_info => Now(control::get_info),
    MPI_File_set_atomicity => Wait(control::set_atomicity),
    MPI_File_get_atomicity => Now(control::get_atomicity),
    MPI_File_sync => Wait(control::sync),
    MPI_File_set_view => Wait(views::set_view),
    MPI_File_get_view => Now(views::get_view),
    MPI_File_get_type_extent => Wait(views::get_type_extent),
    MPI_File_get_byte_offset => Now(pointers::get_byte_offset),
    MPI_File_seek => Wait(pointers::seek),
    MPI_File_get_position => Now(pointers::get_position),
    MPI_File_seek_shared => Wait(pointers::seek_shared),
    MPI_File_get_position_shared => Wait(pointers::get_position_shared),
    MPI_Register_datarep => Now(datarep::register),
    MPI_File_read_at_all_end | MPI_File_read_all_end | MPI_File_read_ordered_end
    | MPI_File_write_at_all_end | MPI_File_write_all_end | MPI_File_write_ordered_end
        => Wait(access::end_split),
};

const COLLECTIVE: bool = true;
const INDEPENDENT: bool = false;

/// Builds the table of reads and writes. The names in parentheses are parameters of the function.
macro_rules! data_access {
    ($(
        $function:ident => $is_collective:ident, $direction:ident,
        $positioning:ident $(($offset:ident))?, $synchronism:ident $(($output:ident))?;
    )*) => {
        handlers! { $($function => Wait(|cx, args| {
            let form = AccessForm {
                direction: AccessDirection::$direction,
                positioning: Positioning::$positioning $((args.$offset))?,
                synchronism: Synchronism::$synchronism $((args.$output))?,
                is_collective: $is_collective,
            };
            access::start(cx, args.fh, args.typed_buf(), form)
        }),)* }
    };
}

pub const ACCESS_TABLE: HandlerTable = data_access! {
    MPI_File_read_at => INDEPENDENT, Read, Explicit(offset), Blocking(status);
    MPI_File_iread_at => INDEPENDENT, Read, Explicit(offset), Nonblocking(request);
    MPI_File_read_at_all => COLLECTIVE, Read, Explicit(offset), Blocking(status);
    MPI_File_iread_at_all => COLLECTIVE, Read, Explicit(offset), Nonblocking(request);
    MPI_File_read_at_all_begin => COLLECTIVE, Read, Explicit(offset), Split;
    MPI_File_read => INDEPENDENT, Read, Individual, Blocking(status);
    MPI_File_iread => INDEPENDENT, Read, Individual, Nonblocking(request);
    MPI_File_read_all => COLLECTIVE, Read, Individual, Blocking(status);
    MPI_File_iread_all => COLLECTIVE, Read, Individual, Nonblocking(request);
    MPI_File_read_all_begin => COLLECTIVE, Read, Individual, Split;
    MPI_File_read_shared => INDEPENDENT, Read, Shared, Blocking(status);
    MPI_File_iread_shared => INDEPENDENT, Read, Shared, Nonblocking(request);
    MPI_File_read_ordered => COLLECTIVE, Read, Shared, Blocking(status);
    MPI_File_read_ordered_begin => COLLECTIVE, Read, Shared, Split;
    MPI_File_write_at => INDEPENDENT, Write, Explicit(offset), Blocking(status);
    MPI_File_iwrite_at => INDEPENDENT, Write, Explicit(offset), Nonblocking(request);
    MPI_File_write_at_all => COLLECTIVE, Write, Explicit(offset), Blocking(status);
    MPI_File_iwrite_at_all => COLLECTIVE, Write, Explicit(offset), Nonblocking(request);
    MPI_File_write_at_all_begin => COLLECTIVE, Write, Explicit(offset), Split;
    MPI_File_write => INDEPENDENT, Write, Individual, Blocking(status);
    MPI_File_iwrite => INDEPENDENT, Write, Individual, Nonblocking(request);
    MPI_File_write_all => COLLECTIVE, Write, Individual, Blocking(status);
    MPI_File_iwrite_all => COLLECTIVE, Write, Individual, Nonblocking(request);
    MPI_File_write_all_begin => COLLECTIVE, Write, Individual, Split;
    MPI_File_write_shared => INDEPENDENT, Write, Shared, Blocking(status);
    MPI_File_iwrite_shared => INDEPENDENT, Write, Shared, Nonblocking(request);
    MPI_File_write_ordered => COLLECTIVE, Write, Shared, Blocking(status);
    MPI_File_write_ordered_begin => COLLECTIVE, Write, Shared, Split;
};
