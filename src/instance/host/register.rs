//! The macros that register host imports with a linker, and return their errors.

/// Registers imports of one wasm module, and returns from the enclosing function if that fails.
///
/// ```text
/// imports!(linker, "faasm", |caller| {
///     sync "process_id"() -> u32 => Ok(caller.data_mut().process_id());
///     async "input_read"(at: u32, len: u32) -> i32 => input_read(&mut caller, at, len).await;
/// });
/// ```
///
/// An entry gives the import's name (a literal or a `&str` variable), its wasm signature and its
/// handler. The handler is an expression of type `wasmtime::Result<_>`, whose error traps the
/// guest. It sees the parameters and the [`Caller`](wasmtime::Caller), and may use `?` and
/// `return`. Only an `async` handler may wait, at the cost of one boxed future per call. An
/// `effect` is an `async` handler that changes something outside the instance. In a durable actor,
/// it first waits until the earlier turns are committed.
macro_rules! imports {
    ($linker:ident, $module:expr, |$caller:ident| {
        $($kind:ident $name:tt($($param:ident: $ty:ty),* $(,)?) -> $ret:ty => $handler:expr;)*
    }) => {
        $($crate::host::imports!(
            @$kind $linker, $module, $name, $caller, ($($param: $ty),*), $ret, $handler
        )?;)*
    };
    (@sync $linker:ident, $module:expr, $name:tt, $caller:ident,
        ($($param:ident: $ty:ty),*), $ret:ty, $handler:expr
    ) => {
        $linker.func_wrap(
            $module,
            $name,
            move |#[allow(unused_mut, unused_variables)]
                  mut $caller: wasmtime::Caller<'_, $crate::InstanceState>
                  $(, $param: $ty)*|
                  -> wasmtime::Result<$ret> { $handler },
        )
    };
    (@effect $linker:ident, $module:expr, $name:tt, $caller:ident,
        ($($param:ident: $ty:ty),*), $ret:ty, $handler:expr
    ) => {
        $crate::host::imports!(@async $linker, $module, $name, $caller, ($($param: $ty),*), $ret, {
            $crate::InstanceState::wait_for_commits($caller.data_mut()).await;
            $handler
        })
    };
    (@async $linker:ident, $module:expr, $name:tt, $caller:ident,
        ($($param:ident: $ty:ty),*), $ret:ty, $handler:expr
    ) => {
        $linker.func_wrap_async(
            $module,
            $name,
            move |#[allow(unused_mut, unused_variables)] mut $caller, ($($param,)*): ($($ty,)*)| {
                Box::new(async move {
                    let result: wasmtime::Result<$ret> = $handler;
                    result
                })
            },
        )
    };
}
pub(crate) use imports;

/// Like `?`, for the inner error of a function that returns `wasmtime::Result<Result<_, _>>`. That
/// error is returned to the guest, whereas the outer one traps it.
macro_rules! try_errno {
    ($result:expr) => {
        match $result {
            Ok(value) => value,
            Err(errno) => return Ok(Err(errno)),
        }
    };
}
pub(crate) use try_errno;
