//! The forms of handlers, and the tables that bind them to MPI functions.

use std::sync::Arc;

use faasm_instance::InstanceState;
use futures_util::future::BoxFuture;

use crate::api::context::CallContext;
use crate::arguments::CallArguments;
use crate::engine::{RankRequest, RequestStatus};
use crate::error::Result;

/// The implementation of an MPI function.
#[derive(Clone, Copy)]
pub enum MpiHandler {
    /// Neither blocks nor calls back into the program.
    Now(fn(&mut CallContext<'_>, &CallArguments) -> Result<()>),
    /// May block or call back into the program.
    Wait(AsyncHandler),
    /// Starts one request, waits for it and finishes it. Blocking sends and receives use this form,
    /// because it needs no future if the request completes while the rank busy-polls.
    Request(BeginRequest, EndRequest),
    /// Runs as far as it can without sleeping, and returns the work that remains, if any. Blocking
    /// collectives use this form, for the same reason.
    Start(fn(&mut CallContext<'_>, &CallArguments) -> Result<Option<RemainingWork>>),
    /// Returns a handle, a number or an address instead of an error code.
    Value(fn(&mut CallContext<'_>, &CallArguments) -> i32),
    /// Returns a time, and needs no [`CallContext`].
    Time(fn(&InstanceState) -> f64),
}

pub type AsyncHandler =
    for<'x, 'a> fn(&'x mut CallContext<'a>, &'x CallArguments) -> BoxFuture<'x, Result<()>>;
/// Starts the request of a blocking call.
pub type BeginRequest = fn(&mut CallContext<'_>, &CallArguments) -> Result<Arc<RankRequest>>;
/// Finishes a blocking call, given the status of its completed request.
pub type EndRequest = fn(&mut CallContext<'_>, &CallArguments, &RequestStatus) -> Result<()>;

/// The part of a blocking call that has to wait.
pub type RemainingWork = BoxFuture<'static, Result<()>>;

/// Handlers by function name, without the `_c` suffix.
pub type HandlerTable = &'static [(&'static str, MpiHandler)];

/// Builds a [`HandlerTable`] from rows such as `MPI_A | MPI_B => Now(handler)`, where `Now` is a
/// variant of [`MpiHandler`]. The handler is a path or a closure. It receives the
/// [arguments](crate::arguments) of each function in its row, so a mismatch fails to compile.
macro_rules! handlers {
    ($($($function:ident)|+ => $form:ident $handler:tt,)*) => {
        &[$($((stringify!($function), handlers!(@ $function $form $handler)),)+)*]
    };
    (@ $function:ident Time($time:expr)) => { $crate::api::handler::MpiHandler::Time($time) };
    (@ $function:ident Wait(|$cx:tt, $args:tt| $body:expr)) => {
        $crate::api::handler::MpiHandler::Wait(|$cx, values| {
            let $args: $crate::arguments::$function = values.decode();
            Box::pin($body)
        })
    };
    (@ $function:ident $form:ident(|$cx:tt, $args:tt| $body:expr $(, $end:path)?)) => {
        $crate::api::handler::MpiHandler::$form(
            |$cx, values| {
                let $args: $crate::arguments::$function = values.decode();
                $body
            },
            $(|cx, values, status| {
                $end(cx, values.decode::<$crate::arguments::$function>(), status)
            })?
        )
    };
    (@ $function:ident $form:ident($handler:path $(, $end:path)?)) => {
        handlers!(@ $function $form(|cx, args| $handler(cx, args) $(, $end)?))
    };
}
pub(crate) use handlers;
