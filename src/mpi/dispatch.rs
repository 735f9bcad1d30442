//! Links the MPI imports to their handlers, and passes errors to the program's error handler.
//!
//! Every `MPI_` and `PMPI_` function is linked. One without a handler fails when it is called. A
//! call takes the first of these paths that can complete it:
//!
//! 1. The fast path for short messages, which needs no [`CallContext`].
//! 2. `try_complete`, which runs the handler synchronously and allocates no future.
//! 3. `complete_async`, which may suspend the rank.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use faasm_instance::InstanceState;
use futures_util::future::BoxFuture;
use wasmtime::{Caller, FuncType, Linker, Val, ValType};

use super::abi::{self, AbiFunction, PassingMode};
use super::api;
use super::api::p2p::{FastPath, find_fast_path};
use super::context::{CallArguments, CallContext};
use super::engine::{RankRequest, RequestStatus};
use super::error::{MpiError, Result};

/// The implementation of an MPI function.
#[derive(Clone, Copy)]
pub enum MpiHandler {
    /// Neither blocks nor calls back into the program.
    Now(fn(&mut CallContext<'_>, &CallArguments) -> Result<()>),
    /// May block or call back into the program.
    Wait(for<'x, 'a> fn(&'x mut CallContext<'a>, &'x CallArguments) -> BoxFuture<'x, Result<()>>),
    /// Starts one request, waits for it and finishes it. Blocking sends and receives use this form,
    /// because it needs no future if the request completes while the rank busy-polls.
    Request(BeginRequest, EndRequest),
    /// Runs as far as it can without sleeping, and returns the work that remains, if any. Blocking
    /// collectives use this form, for the same reason.
    Start(fn(&mut CallContext<'_>, &CallArguments) -> Result<Option<RemainingWork>>),
    /// Returns a handle, a number or an address instead of an error code.
    Value(fn(&mut CallContext<'_>, &CallArguments) -> i64),
    /// Returns a time, and needs no rank.
    Time(fn() -> f64),
}

/// Starts the request of a blocking call.
pub type BeginRequest = fn(&mut CallContext<'_>, &CallArguments) -> Result<Arc<RankRequest>>;
/// Finishes a blocking call, given the status of its completed request.
pub type EndRequest = fn(&mut CallContext<'_>, &CallArguments, &RequestStatus) -> Result<()>;

/// The part of a blocking call that has to wait.
pub type RemainingWork = BoxFuture<'static, Result<()>>;

/// Handlers by function name, without the `_c` suffix.
pub type HandlerTable = &'static [(&'static str, MpiHandler)];

/// Wraps an async function as an [`MpiHandler::Wait`], for a [`HandlerTable`].
macro_rules! waits {
    ($function:path) => {
        $crate::dispatch::MpiHandler::Wait(|cx, args| Box::pin($function(cx, args)))
    };
}
pub(crate) use waits;

/// Defines all MPI imports in the linker.
pub fn link(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    super::environment::link(linker)?;
    let tables = api::TABLES.iter().chain(api::env::TABLES).chain(api::tools::TABLES);
    let handlers: HashMap<_, _> = tables.flat_map(|table| table.iter()).copied().collect();
    for function in abi::functions() {
        let handler = handlers.get(function.base_name).copied();
        let consistency = api::io::ConsistencyPoint::of(function.base_name);
        let import = MpiImport { function, handler, consistency };
        for name in [function.name.to_owned(), format!("P{}", function.name)] {
            match import.handler {
                Some(MpiHandler::Time(time)) => {
                    linker.func_wrap("env", &name, time)?;
                }
                _ if import.is_all_i32() => import.link_typed(linker, &name)?,
                _ => import.link_dynamic(linker, &name)?,
            }
        }
    }
    Ok(())
}

type ImportFuture<'a> = Box<dyn Future<Output = wasmtime::Result<i32>> + Send + 'a>;

/// The future of a call that has already succeeded. It is zero-sized, so boxing it does not
/// allocate.
struct Succeeded;

impl Future for Succeeded {
    type Output = wasmtime::Result<i32>;

    fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Self::Output> {
        Poll::Ready(Ok(0))
    }
}

/// An MPI function and its handler, which is `None` if the function is not supported.
#[derive(Clone, Copy)]
struct MpiImport {
    function: &'static AbiFunction,
    handler: Option<MpiHandler>,
    /// Which file writes must be flushed before the call.
    consistency: Option<api::io::ConsistencyPoint>,
}

/// The outcome of trying to complete a call synchronously.
enum CallProgress {
    /// The call has completed with this return value.
    Done(i32),
    /// The error must be passed to the error handler.
    Failed(MpiError),
    /// The call has started and must wait.
    Pending(PendingCall),
    /// The handler has not run, because it may block or because user-defined operations may be
    /// queued.
    NotStarted,
}

/// What a call that has started must wait for.
enum PendingCall {
    Request(Arc<RankRequest>),
    Work(RemainingWork),
}

impl MpiImport {
    /// Whether all parameters and the result have 32 bits, as they do in nearly all functions. Such
    /// an import is linked with static types, which is faster.
    fn is_all_i32(&self) -> bool {
        let mut parameters = self.function.parameters.iter();
        parameters.all(|p| value_type(p.mode).is_i32()) && value_type(self.function.result).is_i32()
    }

    fn link_typed(self, linker: &mut Linker<InstanceState>, name: &str) -> wasmtime::Result<()> {
        let fast_path = find_fast_path(self.function.name);
        macro_rules! link {
            ($($n:literal => ($($value:ident)*),)*) => {
                match self.function.parameters.len() {
                    $($n => linker.func_wrap_async(
                        "env",
                        name,
                        move |caller, ($($value,)*): ($(narrow!($value),)*)| {
                            self.dispatch_typed(fast_path, caller, &[$($value),*])
                        },
                    ),)*
                    _ => return self.link_dynamic(linker, name),
                }
            };
        }
        macro_rules! narrow {
            ($value:ident) => {
                i32
            };
        }
        link! {
            0 => (),
            1 => (a),
            2 => (a b),
            3 => (a b c),
            4 => (a b c d),
            5 => (a b c d e),
            6 => (a b c d e f),
            7 => (a b c d e f g),
            8 => (a b c d e f g h),
            9 => (a b c d e f g h i),
            10 => (a b c d e f g h i j),
            11 => (a b c d e f g h i j k),
            12 => (a b c d e f g h i j k l),
        }?;
        Ok(())
    }

    fn link_dynamic(self, linker: &mut Linker<InstanceState>, name: &str) -> wasmtime::Result<()> {
        let types = self.function.parameters.iter().map(|parameter| value_type(parameter.mode));
        let signature = FuncType::new(linker.engine(), types, [value_type(self.function.result)]);
        linker.func_new_async("env", name, signature, move |caller, arguments, results| {
            let values = arguments.iter().map(|value| match value {
                Val::I32(value) => i64::from(*value),
                Val::I64(value) => *value,
                _ => 0,
            });
            let args = self.args(values);
            Box::new(async move {
                let code = Pin::from(self.dispatch(caller, args)).await?;
                if let Some(result) = results.first_mut() {
                    *result = Val::I32(code);
                }
                Ok(())
            })
        })?;
        Ok(())
    }

    fn args(&self, arguments: impl Iterator<Item = i64>) -> CallArguments {
        CallArguments::new(self.function.name, self.function.large, arguments)
    }

    /// The entry point of a statically typed import.
    fn dispatch_typed<'a>(
        self,
        fast_path: Option<FastPath>,
        mut caller: Caller<'a, InstanceState>,
        arguments: &[i32],
    ) -> ImportFuture<'a> {
        if fast_path.is_some_and(|fast_path| fast_path(&mut caller, arguments)) {
            return Box::new(Succeeded);
        }
        let args = self.args(arguments.iter().map(|value| i64::from(*value)));
        self.dispatch(caller, args)
    }

    /// Runs a call, synchronously if it does not need to wait.
    fn dispatch(self, caller: Caller<'_, InstanceState>, args: CallArguments) -> ImportFuture<'_> {
        let mut cx = match CallContext::begin(caller, self.function.name) {
            Ok(cx) => cx,
            Err(error) => return Box::new(std::future::ready(Err(into_trap(error)))),
        };
        match self.try_complete(&mut cx, &args) {
            CallProgress::Done(code) => {
                cx.end();
                if code == 0 { Box::new(Succeeded) } else { Box::new(std::future::ready(Ok(code))) }
            }
            CallProgress::Failed(error) => Box::new(self.handle_error(cx, args, error)),
            CallProgress::Pending(pending) => {
                Box::new(self.complete_async(cx, args, Some(pending)))
            }
            CallProgress::NotStarted => Box::new(self.complete_async(cx, args, None)),
        }
    }

    fn try_complete(&self, cx: &mut CallContext<'_>, args: &CallArguments) -> CallProgress {
        if cx.rank().coll.queue.is_used() || self.must_publish(cx) {
            return CallProgress::NotStarted;
        }
        match self.handler {
            Some(MpiHandler::Wait(_)) => CallProgress::NotStarted,
            Some(MpiHandler::Request(begin, end)) => {
                let started = self.check_allowed(cx).and_then(|()| begin(cx, args));
                match started.map(|request| (cx.busy_poll(request.done()), request)) {
                    Ok((Some(status), _)) => end(cx, args, &status)
                        .map_or_else(CallProgress::Failed, |()| CallProgress::Done(0)),
                    Ok((None, request)) => CallProgress::Pending(PendingCall::Request(request)),
                    Err(error) => CallProgress::Failed(error),
                }
            }
            Some(MpiHandler::Start(start)) => {
                match self.check_allowed(cx).and_then(|()| start(cx, args)) {
                    Ok(None) => CallProgress::Done(0),
                    Ok(Some(work)) => CallProgress::Pending(PendingCall::Work(work)),
                    Err(error) => CallProgress::Failed(error),
                }
            }
            _ => self.call_nonblocking(cx, args),
        }
    }

    fn must_publish(&self, cx: &mut CallContext<'_>) -> bool {
        self.consistency.is_some_and(|point| cx.rank().io.must_publish(point))
    }

    fn check_allowed(&self, cx: &mut CallContext<'_>) -> Result<()> {
        api::env::check_callable(cx, self.function)
    }

    /// Runs a handler that cannot block.
    fn call_nonblocking(&self, cx: &mut CallContext<'_>, args: &CallArguments) -> CallProgress {
        let result = match self.handler {
            Some(MpiHandler::Now(call)) => self.check_allowed(cx).and_then(|()| call(cx, args)),
            #[allow(clippy::cast_possible_truncation, reason = "such results have 32 bits")]
            Some(MpiHandler::Value(call)) => return CallProgress::Done(call(cx, args) as i32),
            Some(
                MpiHandler::Wait(_)
                | MpiHandler::Request(..)
                | MpiHandler::Start(_)
                | MpiHandler::Time(_),
            ) => {
                return CallProgress::NotStarted;
            }
            None => Err(MpiError::unsupported(self.function.name)),
        };
        result.map_or_else(CallProgress::Failed, |()| CallProgress::Done(0))
    }

    /// Completes a call that may block. `pending` is `None` unless it has already started.
    async fn complete_async(
        self,
        mut cx: CallContext<'_>,
        args: CallArguments,
        pending: Option<PendingCall>,
    ) -> wasmtime::Result<i32> {
        if pending.is_none() && cx.rank().coll.queue.is_used() {
            Box::pin(api::coll::apply_queued_ops(&mut cx)).await;
        }
        if pending.is_none()
            && self.must_publish(&mut cx)
            && let Some(point) = self.consistency
        {
            Box::pin(api::io::publish(&mut cx, point)).await;
        }
        let result = match (self.handler, pending) {
            (_, Some(PendingCall::Work(work))) => cx.wait(work).await.map(|()| 0),
            (Some(MpiHandler::Start(start)), _) => {
                match self.check_allowed(&mut cx).and_then(|()| start(&mut cx, &args)) {
                    Ok(None) => Ok(0),
                    Ok(Some(work)) => cx.wait(work).await.map(|()| 0),
                    Err(error) => Err(error),
                }
            }
            (Some(MpiHandler::Request(begin, end)), pending) => {
                let started = match pending {
                    Some(PendingCall::Request(request)) => Ok(request),
                    _ => self.check_allowed(&mut cx).and_then(|()| begin(&mut cx, &args)),
                };
                match started {
                    Ok(request) => {
                        let status = wait_for_request(&mut cx, &request).await;
                        end(&mut cx, &args, &status).map(|()| 0)
                    }
                    Err(error) => Err(error),
                }
            }
            (Some(MpiHandler::Wait(call)), _) => match self.check_allowed(&mut cx) {
                Ok(()) => call(&mut cx, &args).await.map(|()| 0),
                Err(error) => Err(error),
            },
            _ => match self.call_nonblocking(&mut cx, &args) {
                CallProgress::Done(code) => Ok(code),
                CallProgress::Failed(error) => Err(error),
                CallProgress::NotStarted | CallProgress::Pending(_) => {
                    unreachable!("the other arms cover every handler that can block")
                }
            },
        };
        match cx.rank().coll.fatal_error.take().map_or(result, Err) {
            Ok(code) => {
                cx.end();
                Ok(code)
            }
            Err(error) => Box::pin(self.handle_error(cx, args, error)).await,
        }
    }

    /// Passes an error to the error handler, and returns the call's error code.
    async fn handle_error(
        self,
        mut cx: CallContext<'_>,
        args: CallArguments,
        error: MpiError,
    ) -> wasmtime::Result<i32> {
        let code = match error {
            MpiError::Terminate(error) => Err(error),
            error => api::env::raise(&mut cx, self.function, &args, error).await,
        };
        cx.end();
        code
    }
}

async fn wait_for_request(cx: &mut CallContext<'_>, request: &Arc<RankRequest>) -> RequestStatus {
    let endpoint = cx.rank().endpoint.clone();
    cx.wait(endpoint.wait_for_receive(request)).await
}

fn value_type(mode: PassingMode) -> ValType {
    match mode {
        PassingMode::Int | PassingMode::Address | PassingMode::Aint => ValType::I32,
        PassingMode::Long => ValType::I64,
        PassingMode::Double => ValType::F64,
    }
}

fn into_trap(error: MpiError) -> wasmtime::Error {
    match error {
        MpiError::Terminate(error) => error,
        MpiError::Mpi(_, reason) => wasmtime::Error::msg(reason),
        MpiError::Code(code) => wasmtime::Error::msg(format!("MPI error {code}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_function_has_exactly_one_handler() {
        let tables = api::TABLES.iter().chain(api::env::TABLES).chain(api::tools::TABLES);
        let mut handled: Vec<_> = tables.flat_map(|table| table.iter()).map(|it| it.0).collect();
        let functions = abi::functions().iter().filter(|function| !function.large);
        let mut declared: Vec<_> = functions.map(|function| function.name).collect();
        handled.sort_unstable();
        declared.sort_unstable();
        assert_eq!(handled, declared);
    }
}
