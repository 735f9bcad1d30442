//! Links the MPI imports to their handlers, and passes errors to the program's error handler.
//!
//! Every `MPI_` and `PMPI_` function is linked, and those that depend on the size of a pointer are
//! linked for both sizes. A call takes the first of these paths that can complete it:
//!
//! 1. The fast path for short messages, small collectives and local one-sided calls, which needs no
//!    [`CallContext`].
//! 2. `try_complete`, which runs the handler synchronously and allocates no future.
//! 3. `complete_async`, which may suspend the rank.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use faasm_instance::host::signals;
use faasm_instance::{Guest, InstanceState, checkpoint};
use wasmtime::{Caller, FuncType, Linker, Val, ValType};

use crate::abi::{self, AbiFunction, HandleKind, LP64_SUFFIX, PassingMode};
use crate::api;
use crate::api::context::CallContext;
use crate::api::fast_path::FastPath;
use crate::api::handler::{AsyncHandler, EndRequest, HandlerTable, MpiHandler, RemainingWork};
use crate::api::parking::{self, BarrierUse, CallAbandoned};
use crate::arguments::CallArguments;
use crate::engine::RankRequest;
use crate::error::{MpiError, Result};
use crate::stop::CallClass;

/// The handler tables of all sections except `env` and `tools`, which have their own lists.
const TABLES: &[HandlerTable] = &[
    api::p2p::TABLE,
    api::types::TABLE,
    api::comm::TABLE,
    api::topo::TABLE,
    api::dynamic::TABLE,
    api::coll::TABLE,
    api::coll::OP_TABLE,
    api::rma::TABLE,
    api::io::TABLE,
    api::io::ACCESS_TABLE,
    api::failures::TABLE,
    api::lifecycle::TABLE,
];

fn all_handlers() -> impl Iterator<Item = &'static (&'static str, MpiHandler)> {
    TABLES.iter().chain(api::env::TABLES).chain(api::tools::TABLES).copied().flatten()
}

/// Defines all MPI imports in the linker.
pub fn link(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    crate::api::environment::link(linker)?;
    let handlers: HashMap<_, _> = all_handlers().copied().collect();
    for function in abi::functions() {
        let handler = *handlers.get(function.base_name).expect("every function has a handler");
        let consistency = api::io::ConsistencyPoint::of(function.base_name);
        let class = parking::class_of(function.base_name);
        let barrier = BarrierUse::of(function.base_name);
        let import = MpiImport { function, handler, consistency, class, barrier, is_lp64: false };
        for name in [function.name.to_owned(), format!("P{}", function.name)] {
            match import.handler {
                MpiHandler::Time(time) => {
                    linker.func_wrap("env", &name, move |caller: Guest<'_>| time(caller.data()))?;
                }
                _ if import.is_all_i32() => import.link_typed(linker, &name)?,
                _ => import.link_dynamic(linker, &name)?,
            }
            if function.has_lp64_form() {
                let import = MpiImport { is_lp64: true, ..import };
                import.link_dynamic(linker, &format!("{name}{LP64_SUFFIX}"))?;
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

/// An MPI function and its handler.
#[derive(Clone, Copy)]
struct MpiImport {
    function: &'static AbiFunction,
    handler: MpiHandler,
    /// Which file writes must be flushed before the call.
    consistency: Option<api::io::ConsistencyPoint>,
    class: CallClass,
    barrier: BarrierUse,
    /// Whether this is the import for programs whose pointers have 8 bytes.
    is_lp64: bool,
}

/// The state of a call whose handler has started.
enum CallProgress {
    /// The call has completed with this return value.
    Done(i32),
    Request(Arc<RankRequest>, EndRequest),
    Work(RemainingWork),
    /// The whole handler has yet to run, because it may block.
    Async(AsyncHandler),
}

impl MpiImport {
    /// Whether all parameters and the result have 32 bits, as they do in nearly all functions. Such
    /// an import is linked with static types, which is faster.
    fn is_all_i32(&self) -> bool {
        let mut parameters = self.function.parameters.iter();
        parameters.all(|parameter| self.value_type(parameter.mode).is_i32())
            && self.value_type(self.function.result).is_i32()
    }

    fn value_type(&self, mode: PassingMode) -> ValType {
        match mode {
            PassingMode::Aint | PassingMode::Opaque if self.is_lp64 => ValType::I64,
            PassingMode::Int | PassingMode::Address | PassingMode::Aint | PassingMode::Opaque => {
                ValType::I32
            }
            PassingMode::Long => ValType::I64,
            PassingMode::Double => ValType::F64,
        }
    }

    fn fast_path(&self) -> Option<FastPath> {
        let tables = [api::p2p::FAST_PATHS, api::coll::FAST_PATHS, api::rma::FAST_PATHS];
        tables.into_iter().flatten().find(|row| row.0 == self.function.name).map(|row| row.1)
    }

    fn link_typed(self, linker: &mut Linker<InstanceState>, name: &str) -> wasmtime::Result<()> {
        let fast_path = self.fast_path();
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
        let types = self.function.parameters.iter().map(|it| self.value_type(it.mode));
        let result = self.value_type(self.function.result);
        let signature = FuncType::new(linker.engine(), types, [result]);
        let fast_path = self.fast_path();
        linker.func_new_async("env", name, signature, move |mut caller, arguments, results| {
            let values = arguments.iter().map(|value| match value {
                Val::I32(value) => i64::from(*value),
                Val::I64(value) => *value,
                _ => 0,
            });
            let args = CallArguments::new(self.function, values);
            if let Some((fast_path, narrow)) = fast_path.zip(args.narrow())
                && self.try_fast_path(fast_path, &mut caller, &narrow)
            {
                results[0] = Val::I32(0);
                return Box::new(std::future::ready(Ok(())));
            }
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

    /// The entry point of a statically typed import.
    fn dispatch_typed<'a>(
        self,
        fast_path: Option<FastPath>,
        mut caller: Caller<'a, InstanceState>,
        arguments: &[i32],
    ) -> ImportFuture<'a> {
        if fast_path.is_some_and(|it| self.try_fast_path(it, &mut caller, arguments)) {
            return Box::new(Succeeded);
        }
        let args =
            CallArguments::new(self.function, arguments.iter().map(|value| i64::from(*value)));
        self.dispatch(caller, args)
    }

    #[inline]
    fn try_fast_path(
        &self,
        fast_path: FastPath,
        caller: &mut Caller<'_, InstanceState>,
        arguments: &[i32],
    ) -> bool {
        let is_complete = fast_path(caller, arguments);
        if is_complete {
            caller.data_mut().inspection.operation.function = Some(self.function.name);
        }
        is_complete
    }

    /// Runs a call, synchronously if it does not need to wait.
    fn dispatch(
        self,
        mut caller: Caller<'_, InstanceState>,
        args: CallArguments,
    ) -> ImportFuture<'_> {
        if signals::is_due(caller.data()) {
            return Box::new(async move {
                signals::run_handlers(&mut caller).await?;
                Pin::from(self.dispatch(caller, args)).await
            });
        }
        let mut cx = match CallContext::begin(caller, self.function.name, self.is_lp64) {
            Ok(cx) => cx,
            Err(error) => return Box::new(std::future::ready(Err(into_trap(error)))),
        };
        if cx.state().has_checkpoints() && !cx.enter_gate(self.class) {
            return Box::new(self.complete_after_parking(cx, args));
        }
        // Queued user-defined operations, file flushes and barriers come first, and may block.
        if cx.rank().coll.queue.is_used()
            || self.must_publish(&mut cx)
            || self.barrier.applies(cx.state())
        {
            return Box::new(self.complete_async(cx, args, None));
        }
        match self.try_complete(&mut cx, &args) {
            Ok(CallProgress::Done(code)) => {
                cx.end();
                if code == 0 { Box::new(Succeeded) } else { Box::new(std::future::ready(Ok(code))) }
            }
            Ok(progress) => Box::new(self.complete_async(cx, args, Some(progress))),
            Err(error) => Box::new(self.handle_error(cx, args, error)),
        }
    }

    fn try_complete(&self, cx: &mut CallContext<'_>, args: &CallArguments) -> Result<CallProgress> {
        let progress = self.start(cx, args)?;
        if let CallProgress::Request(request, end) = &progress
            && let Some(status) = cx.busy_poll(request.done())
        {
            return end(cx, args, &status).map(|()| CallProgress::Done(0));
        }
        Ok(progress)
    }

    fn must_publish(&self, cx: &mut CallContext<'_>) -> bool {
        self.consistency.is_some_and(|point| cx.rank().io.must_publish(point))
    }

    /// Runs the part of the handler that cannot block.
    #[inline]
    fn start(&self, cx: &mut CallContext<'_>, args: &CallArguments) -> Result<CallProgress> {
        // A function that returns a value cannot report an error.
        if !matches!(self.handler, MpiHandler::Value(_)) {
            api::lifecycle::check_callable(cx, self.function)?;
        }
        Ok(match self.handler {
            MpiHandler::Now(call) => call(cx, args).map(|()| CallProgress::Done(0))?,
            MpiHandler::Value(call) => CallProgress::Done(call(cx, args)),
            MpiHandler::Wait(call) => CallProgress::Async(call),
            MpiHandler::Request(begin, end) => {
                let request = cx.resumed.pop().map_or_else(|| begin(cx, args), Ok)?;
                CallProgress::Request(request, end)
            }
            MpiHandler::Start(start) => {
                start(cx, args)?.map_or(CallProgress::Done(0), CallProgress::Work)
            }
            MpiHandler::Time(_) => unreachable!("a clock is linked directly"),
        })
    }

    /// If the communicator is invalid, the handler reports that.
    async fn start_after_barrier(
        &self,
        cx: &mut CallContext<'_>,
        args: &CallArguments,
    ) -> Result<CallProgress> {
        api::lifecycle::check_callable(cx, self.function)?;
        let handle = args.first_handle(self.function, HandleKind::Comm);
        if let Ok(comm) = cx.rank().comm(handle.expect("a collective has a communicator"))
            && api::p2p::has_stoppable_barriers(cx, &comm)
        {
            api::p2p::stoppable_barrier(cx, &comm).await?;
            if self.barrier == BarrierUse::Instead {
                return Ok(CallProgress::Done(0));
            }
        }
        self.start(cx, args)
    }

    async fn complete_after_parking(
        self,
        mut cx: CallContext<'_>,
        args: CallArguments,
    ) -> wasmtime::Result<i32> {
        match cx.park().await {
            Ok(()) => self.complete_async(cx, args, None).await,
            Err(error) => self.handle_error(cx, args, error).await,
        }
    }

    /// Completes a call that may block. `progress` is `None` unless it has already started.
    async fn complete_async(
        self,
        mut cx: CallContext<'_>,
        args: CallArguments,
        progress: Option<CallProgress>,
    ) -> wasmtime::Result<i32> {
        if progress.is_none() && cx.rank().coll.queue.is_used() {
            Box::pin(api::user_ops::apply_queued_ops(&mut cx)).await;
        }
        if progress.is_none()
            && self.must_publish(&mut cx)
            && let Some(point) = self.consistency
        {
            Box::pin(api::io::publish(&mut cx, point)).await;
        }
        let progress = match progress {
            Some(progress) => Ok(progress),
            None if self.barrier.applies(cx.state()) => {
                Box::pin(self.start_after_barrier(&mut cx, &args)).await
            }
            None => self.start(&mut cx, &args),
        };
        let result = match progress {
            Ok(CallProgress::Done(code)) => Ok(code),
            Ok(CallProgress::Request(request, end)) => {
                let endpoint = cx.rank().endpoint.clone();
                let done = endpoint.wait_for_receive(&request);
                let status = cx.wait_or_stop(std::slice::from_ref(&request), done).await;
                status.and_then(|status| end(&mut cx, &args, &status)).map(|()| 0)
            }
            Ok(CallProgress::Work(work)) => cx.wait(work).await.map(|()| 0),
            Ok(CallProgress::Async(call)) => call(&mut cx, &args).await.map(|()| 0),
            Err(error) => Err(error),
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
            MpiError::Terminate(error) if error.is::<CallAbandoned>() => {
                return checkpoint::unwind(&mut cx.end()).map(|()| 0);
            }
            MpiError::Terminate(error) => Err(error),
            error => api::env::raise(&mut cx, self.function, &args, error).await,
        };
        cx.end();
        code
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
        let mut handled: Vec<_> = all_handlers().map(|it| it.0).collect();
        let functions = abi::functions().iter().filter(|function| !function.large);
        let mut declared: Vec<_> = functions.map(|function| function.name).collect();
        handled.sort_unstable();
        declared.sort_unstable();
        assert_eq!(handled, declared);
    }
}
