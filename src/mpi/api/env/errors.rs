//! Handlers that query, add and remove error classes, codes and strings.

use crate::api::context::CallContext;
use crate::api::handler::{HandlerTable, handlers};
use crate::arguments::*;
use crate::constants as c;
use crate::error::{Result, error};

pub const TABLE: HandlerTable = handlers! {
    MPI_Error_class => Now(class),
    MPI_Error_string => Now(string),
    MPI_Add_error_class => Now(add_class),
    MPI_Add_error_code => Now(add_code),
    MPI_Add_error_string => Now(add_string),
    MPI_Remove_error_class => Now(|cx, args| cx.rank().env.classes.remove_class(args.errorclass)),
    MPI_Remove_error_code => Now(|cx, args| cx.rank().env.classes.remove_code(args.errorcode)),
    MPI_Remove_error_string => Now(|cx, args| cx.rank().env.classes.remove_text(args.errorcode)),
};

fn class(cx: &mut CallContext<'_>, args: MPI_Error_class) -> Result<()> {
    let class = cx.rank().env.classes.class(args.errorcode)?;
    cx.memory().write_i32(args.errorclass, class)
}

fn string(cx: &mut CallContext<'_>, args: MPI_Error_string) -> Result<()> {
    let text = cx.rank().env.classes.text(args.errorcode)?;
    cx.write_string_with_len(args.string, args.resultlen, &text, c::MPI_MAX_ERROR_STRING)
}

fn add_class(cx: &mut CallContext<'_>, args: MPI_Add_error_class) -> Result<()> {
    let class = cx.rank().env.classes.add_class()?;
    cx.memory().write_i32(args.errorclass, class)
}

fn add_code(cx: &mut CallContext<'_>, args: MPI_Add_error_code) -> Result<()> {
    let code = cx.rank().env.classes.add_code(args.errorclass)?;
    cx.memory().write_i32(args.errorcode, code)
}

fn add_string(cx: &mut CallContext<'_>, args: MPI_Add_error_string) -> Result<()> {
    let max = c::MPI_MAX_ERROR_STRING.cast_unsigned() as usize - 1;
    match cx.memory().read_string(args.string, max)? {
        Some(text) => cx.rank().env.classes.set_text(args.errorcode, text),
        None => error(c::MPI_ERR_ARG, format!("the error string is longer than {max} bytes")),
    }
}
