//! Function types as the System V calling convention for x86-64 sees them. Integers and
//! floating-point numbers travel in separate registers, so the nth integer argument reaches the nth
//! integer parameter, wherever it is among the others.

use std::fmt;

use wasm_encoder::{InstructionSink, ValType};
use wasmparser::FuncType;

/// Functions with more parameters are not bridged, which bounds the size of the generated code.
const MAX_PARAMETERS: usize = 48;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scalar {
    I32,
    I64,
    F32,
    F64,
}

impl Scalar {
    fn of(ty: &wasmparser::ValType) -> Option<Self> {
        match ty {
            wasmparser::ValType::I32 => Some(Self::I32),
            wasmparser::ValType::I64 => Some(Self::I64),
            wasmparser::ValType::F32 => Some(Self::F32),
            wasmparser::ValType::F64 => Some(Self::F64),
            _ => None,
        }
    }

    pub(crate) fn encoded(self) -> ValType {
        match self {
            Self::I32 => ValType::I32,
            Self::I64 => ValType::I64,
            Self::F32 => ValType::F32,
            Self::F64 => ValType::F64,
        }
    }

    /// The widest type of the same register class.
    pub(crate) fn register(self) -> Self {
        match self {
            Self::I32 | Self::I64 => Self::I64,
            Self::F32 | Self::F64 => Self::F64,
        }
    }

    /// Whether a native register that holds this type can be read as `other`. The formats of
    /// `float` and `double` differ.
    fn is_readable_as(self, other: Self) -> bool {
        self == other || (self.register(), other.register()) == (Self::I64, Self::I64)
    }

    /// Converts the value on the stack to a type of the same register class. Integers are
    /// sign-extended, because a `long` has 32 bits here and is interchangeable with `int64_t` on
    /// Linux.
    pub(crate) fn convert(self, to: Self, code: &mut InstructionSink<'_>) {
        debug_assert_eq!(self.register(), to.register(), "a value stays in its register class");
        match (self, to) {
            (Self::I32, Self::I64) => code.i64_extend_i32_s(),
            (Self::I64, Self::I32) => code.i32_wrap_i64(),
            (Self::F32, Self::F64) => code.f64_promote_f32(),
            (Self::F64, Self::F32) => code.f32_demote_f64(),
            _ => code,
        };
    }

    /// Pushes the value of a missing argument or result.
    pub(crate) fn zero(self, code: &mut InstructionSink<'_>) {
        match self {
            Self::I32 => code.i32_const(0),
            Self::I64 => code.i64_const(0),
            Self::F32 => code.f32_const(0.0f32.into()),
            Self::F64 => code.f64_const(0.0f64.into()),
        };
    }
}

/// The type of a C function.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Signature {
    pub params: Vec<Scalar>,
    pub result: Option<Scalar>,
}

impl Signature {
    /// Returns `None` for a type that is not bridged: one with other values than scalars, with too
    /// many parameters or with several results.
    pub fn new(
        params: impl ExactSizeIterator<Item = Option<Scalar>>,
        mut results: impl ExactSizeIterator<Item = Option<Scalar>>,
    ) -> Option<Self> {
        if params.len() > MAX_PARAMETERS || results.len() > 1 {
            return None;
        }
        let result = match results.next() {
            Some(result) => Some(result?),
            None => None,
        };
        Some(Self { params: params.collect::<Option<_>>()?, result })
    }

    pub(crate) fn of(ty: &FuncType) -> Option<Self> {
        Self::new(ty.params().iter().map(Scalar::of), ty.results().iter().map(Scalar::of))
    }

    /// The index and type of each parameter in a register class.
    pub(crate) fn params_in(&self, register: Scalar) -> impl Iterator<Item = (u32, Scalar)> {
        (0..).zip(self.params.iter().copied()).filter(move |(_, ty)| ty.register() == register)
    }

    /// Whether a call of this type can reach `callee`. Arguments and results may be extra or
    /// missing. A call cannot work if it reads a value as another kind of number.
    pub fn can_call(&self, callee: &Self, uses_result: bool) -> bool {
        let surplus = |register| {
            self.params_in(register).count().cmp(&callee.params_in(register).count()) as i8
        };
        let substitutes_class = surplus(Scalar::I64) * surplus(Scalar::F64) < 0;
        let mut floats = self.params_in(Scalar::F64).zip(callee.params_in(Scalar::F64));
        let results = callee.result.zip(self.result).filter(|_| uses_result);
        !substitutes_class
            && floats.all(|((_, argument), (_, parameter))| argument.is_readable_as(parameter))
            && results.is_none_or(|(returned, expected)| returned.is_readable_as(expected))
    }

    /// In a function of this type, pushes the arguments for a function that takes `params`.
    pub(crate) fn forward_arguments(&self, params: &[Scalar], code: &mut InstructionSink<'_>) {
        let (mut integers, mut floats) = (self.params_in(Scalar::I64), self.params_in(Scalar::F64));
        for param in params {
            let source = if param.register() == Scalar::I64 { &mut integers } else { &mut floats };
            match source.next() {
                Some((index, ty)) => ty.convert(*param, code.local_get(index)),
                None => param.zero(code),
            }
        }
    }
}

/// Uses the notation of the linker's warnings.
impl fmt::Display for Signature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |ty: &Scalar| format!("{ty:?}").to_lowercase();
        let params: Vec<_> = self.params.iter().map(name).collect();
        let result = self.result.as_ref().map_or_else(|| "void".to_owned(), name);
        write!(f, "({}) -> {result}", params.join(", "))
    }
}
