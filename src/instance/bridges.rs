//! The host's part of [`faasm_rewrite::bridges`]: calls from the host through a guest's function
//! pointer, and the error for a call that cannot be bridged.

use faasm_rewrite::bridges::{BRIDGE_PREFIX, FAILED_POINTER, NAME_EXPORT_PREFIX};
use faasm_rewrite::exports::FUNCTION_TABLE;
use faasm_rewrite::{Scalar, Signature};
use wasmtime::{Error, Func, FuncType, Ref, Store, Trap, Val, ValType, WasmBacktrace};

use crate::state::InstanceState;

#[derive(Debug, thiserror::Error)]
#[error("indirect call type mismatch: {function} has type {defined}, but was called as {called}")]
pub struct TypeMismatch {
    function: String,
    defined: String,
    called: String,
}

impl TypeMismatch {
    fn new(name: Option<String>, defined: &FuncType, called: String) -> Self {
        let function = name.map_or_else(|| "the function".to_owned(), |name| format!("`{name}`"));
        let defined = signature(defined).map_or_else(|| defined.to_string(), |it| it.to_string());
        Self { function, defined, called }
    }
}

fn scalar(ty: ValType) -> Option<Scalar> {
    match ty {
        ValType::I32 => Some(Scalar::I32),
        ValType::I64 => Some(Scalar::I64),
        ValType::F32 => Some(Scalar::F32),
        ValType::F64 => Some(Scalar::F64),
        _ => None,
    }
}

fn signature(ty: &FuncType) -> Option<Signature> {
    Signature::new(ty.params().map(scalar), ty.results().map(scalar))
}

/// An argument of a call from the host.
#[derive(Debug, Clone, Copy)]
pub enum CallbackArgument {
    Int(i32),
    Long(i64),
    /// It has as many bits as the callee's parameter, and is never sign-extended.
    Pointer(u64),
}

impl CallbackArgument {
    pub fn address(address: u32) -> Self {
        Self::Pointer(address.into())
    }

    fn scalar(&self) -> Scalar {
        if matches!(self, Self::Long(_)) { Scalar::I64 } else { Scalar::I32 }
    }

    fn value(&self) -> i64 {
        match *self {
            Self::Int(value) => value.into(),
            Self::Long(value) => value,
            Self::Pointer(value) => value.cast_signed(),
        }
    }
}

/// The arguments and the space for the result of a call from the host, in the callee's types.
pub struct CallbackValues {
    pub args: Vec<Val>,
    pub results: Vec<Val>,
}

impl CallbackValues {
    /// Converts integer arguments by the same rules as a bridge.
    pub fn new(
        callee: &FuncType,
        args: &[CallbackArgument],
        returns_int: bool,
    ) -> Result<Self, TypeMismatch> {
        let params = args.iter().map(CallbackArgument::scalar).collect();
        let caller = Signature { params, result: returns_int.then_some(Scalar::I32) };
        let Some(callee) = signature(callee).filter(|it| caller.can_call(it, true)) else {
            return Err(TypeMismatch::new(None, callee, caller.to_string()));
        };
        let mut integers = args.iter().map(CallbackArgument::value);
        let next = |ty: &Scalar| match ty {
            Scalar::I32 => Val::I32(integers.next().unwrap_or(0) as i32),
            Scalar::I64 => Val::I64(integers.next().unwrap_or(0)),
            Scalar::F32 => Val::F32(0),
            Scalar::F64 => Val::F64(0),
        };
        let args = callee.params.iter().map(next).collect();
        Ok(Self { args, results: callee.result.iter().map(|_| Val::I32(0)).collect() })
    }

    /// The result of the completed call, or zero if the callee returns no integer.
    pub fn int_result(&self) -> i32 {
        self.results.first().and_then(integer).map_or(0, |result| result as i32)
    }
}

fn integer(value: &Val) -> Option<i64> {
    value.i64().or(value.i32().map(i64::from))
}

/// Adds the callee and both types to the trap of a bridge, and returns other errors unchanged.
pub fn explain_mismatch(store: &mut Store<InstanceState>, error: Error) -> Error {
    let Some(mismatch) = find_mismatch(store, &error) else { return error };
    match error.downcast::<WasmBacktrace>() {
        Ok(backtrace) => Error::new(mismatch).context(backtrace),
        Err(error) => error,
    }
}

fn find_mismatch(store: &mut Store<InstanceState>, error: &Error) -> Option<TypeMismatch> {
    if !matches!(error.downcast_ref::<Trap>(), Some(Trap::BadSignature)) {
        return None;
    }
    let bridge = error.downcast_ref::<WasmBacktrace>()?.frames().first()?;
    let called = bridge.func_name()?.strip_prefix(BRIDGE_PREFIX)?.to_owned();
    let pointer = store.data().libraries.instances().into_iter().find_map(|instance| {
        let pointer = instance.get_global(&mut *store, FAILED_POINTER)?.get(&mut *store).i32()?;
        (pointer != 0).then_some(pointer.cast_unsigned())
    })?;
    let program = store.data().libraries.program?;
    let table = program.get_table(&mut *store, FUNCTION_TABLE)?;
    let Some(Ref::Func(Some(callee))) = table.get(&mut *store, pointer.into()) else { return None };
    let name = function_name(store, callee);
    Some(TypeMismatch::new(name, &callee.ty(&*store), called))
}

/// wasmtime does not reveal the name of a function, so this searches the exports that carry them.
fn function_name(store: &mut Store<InstanceState>, function: Func) -> Option<String> {
    let wanted = function.to_raw(&mut *store);
    store.data().libraries.instances().into_iter().find_map(|instance| {
        instance.module(&*store).clone().exports().find_map(|export| {
            let (_, name) = export.name().strip_prefix(NAME_EXPORT_PREFIX)?.split_once(':')?;
            let found = instance.get_func(&mut *store, export.name())?;
            (found.to_raw(&mut *store) == wanted).then(|| name.to_owned())
        })
    })
}

#[cfg(test)]
mod tests {
    use wasmtime::Engine;

    use super::*;

    #[test]
    fn the_host_converts_the_arguments_of_callbacks_as_bridges_do() {
        let engine = Engine::default();
        let args = [CallbackArgument::Int(-1), CallbackArgument::address(u32::MAX)];
        let values = |params: &[ValType], results: &[ValType]| {
            let callee = FuncType::new(&engine, params.to_vec(), results.to_vec());
            CallbackValues::new(&callee, &args, true)
        };
        let wider = values(&[ValType::I64, ValType::I32, ValType::I32], &[]).unwrap();
        assert!(matches!(wider.args[..], [Val::I64(-1), Val::I32(-1), Val::I32(0)]));
        let lp64 = values(&[ValType::I32, ValType::I64], &[]).unwrap();
        assert!(matches!(lp64.args[..], [Val::I32(-1), Val::I64(0xffff_ffff)]));
        assert_eq!((wider.results.len(), wider.int_result()), (0, 0));
        let error = values(&[ValType::F64], &[ValType::I32]).err().unwrap().to_string();
        assert!(
            error.ends_with("type (f64) -> i32, but was called as (i32, i32) -> i32"),
            "{error}"
        );
    }
}
