//! Handlers that query, add and remove error classes, codes and strings.

use crate::constants as c;
use crate::context::{CallArguments, CallContext};
use crate::dispatch::HandlerTable;
use crate::dispatch::MpiHandler::Now;
use crate::error::{Result, error};

pub const TABLE: HandlerTable = &[
    ("MPI_Error_class", Now(class)),
    ("MPI_Error_string", Now(string)),
    ("MPI_Add_error_class", Now(add_class)),
    ("MPI_Add_error_code", Now(add_code)),
    ("MPI_Add_error_string", Now(add_string)),
    ("MPI_Remove_error_class", Now(|cx, args| cx.rank().env.classes.remove_class(args.i32(0)))),
    ("MPI_Remove_error_code", Now(|cx, args| cx.rank().env.classes.remove_code(args.i32(0)))),
    ("MPI_Remove_error_string", Now(|cx, args| cx.rank().env.classes.remove_text(args.i32(0)))),
];

fn class(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let class = cx.rank().env.classes.class(args.i32(0))?;
    cx.memory().write_i32(args.ptr(1), class)
}

fn string(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let text = cx.rank().env.classes.text(args.i32(0))?;
    cx.write_string_with_len(args.ptr(1), args.ptr(2), &text, c::MPI_MAX_ERROR_STRING)
}

fn add_class(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let class = cx.rank().env.classes.add_class()?;
    cx.memory().write_i32(args.ptr(0), class)
}

fn add_code(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let code = cx.rank().env.classes.add_code(args.i32(0))?;
    cx.memory().write_i32(args.ptr(1), code)
}

fn add_string(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let max = c::MPI_MAX_ERROR_STRING.cast_unsigned() as usize - 1;
    match cx.memory().read_string(args.ptr(1), max)? {
        Some(text) => cx.rank().env.classes.set_text(args.i32(0), text),
        None => error(c::MPI_ERR_ARG, format!("the error string is longer than {max} bytes")),
    }
}
