//! Classifies the predefined datatypes by the operations that are defined on them.

use crate::constants as c;
use crate::types::BasicType;

/// The groups of datatypes that the standard defines for reductions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TypeClass {
    /// C integers, and the multi-language types such as `MPI_AINT`.
    CInteger,
    /// Fortran integers.
    FInteger,
    Floating,
    Logical,
    Complex,
    Byte,
    /// A value and an index, for `MPI_MINLOC` and `MPI_MAXLOC`.
    Pair,
}

/// The packed representation of an element. `C32` is a complex number of two `F32`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ElementLayout {
    I8,
    U8,
    I16,
    U16,
    I32,
    U32,
    I64,
    U64,
    I128,
    F16,
    F32,
    F64,
    F128,
    C16,
    C32,
    C64,
    C128,
    F32I32,
    F64I32,
    I32I32,
    I16I32,
    I64I32,
    F128I32,
    F32F32,
    F64F64,
}

/// Returns `None` for a datatype on which no reduction is defined.
pub fn classify(handle: i32) -> Option<(TypeClass, ElementLayout)> {
    classify_integer(handle).or_else(|| classify_other(handle))
}

fn classify_integer(handle: i32) -> Option<(TypeClass, ElementLayout)> {
    use TypeClass::{Byte, CInteger, FInteger, Logical};
    Some(match handle {
        // `MPI_CHAR` is meant for text, but other implementations reduce it, and programs rely on
        // that.
        c::MPI_CHAR | c::MPI_SIGNED_CHAR | c::MPI_INT8_T => (CInteger, ElementLayout::I8),
        c::MPI_UNSIGNED_CHAR | c::MPI_UINT8_T => (CInteger, ElementLayout::U8),
        c::MPI_SHORT | c::MPI_INT16_T => (CInteger, ElementLayout::I16),
        c::MPI_UNSIGNED_SHORT | c::MPI_UINT16_T => (CInteger, ElementLayout::U16),
        c::MPI_INT | c::MPI_LONG | c::MPI_INT32_T | c::MPI_AINT => (CInteger, ElementLayout::I32),
        c::MPI_UNSIGNED | c::MPI_UNSIGNED_LONG | c::MPI_UINT32_T => (CInteger, ElementLayout::U32),
        c::MPI_LONG_LONG_INT
        | c::MPI_INT64_T
        | c::MPI_COUNT
        | c::MPI_OFFSET
        | BasicType::WIDE_LONG
        | BasicType::WIDE_AINT => (CInteger, ElementLayout::I64),
        c::MPI_UNSIGNED_LONG_LONG | c::MPI_UINT64_T | BasicType::WIDE_UNSIGNED_LONG => {
            (CInteger, ElementLayout::U64)
        }
        c::MPI_INTEGER1 => (FInteger, ElementLayout::I8),
        c::MPI_INTEGER2 => (FInteger, ElementLayout::I16),
        c::MPI_INTEGER | c::MPI_INTEGER4 => (FInteger, ElementLayout::I32),
        c::MPI_INTEGER8 => (FInteger, ElementLayout::I64),
        c::MPI_INTEGER16 => (FInteger, ElementLayout::I128),
        c::MPI_C_BOOL | c::MPI_CXX_BOOL | c::MPI_LOGICAL1 => (Logical, ElementLayout::U8),
        c::MPI_LOGICAL2 => (Logical, ElementLayout::I16),
        c::MPI_LOGICAL | c::MPI_LOGICAL4 => (Logical, ElementLayout::I32),
        c::MPI_LOGICAL8 => (Logical, ElementLayout::I64),
        c::MPI_LOGICAL16 => (Logical, ElementLayout::I128),
        c::MPI_BYTE => (Byte, ElementLayout::U8),
        _ => return None,
    })
}

fn classify_other(handle: i32) -> Option<(TypeClass, ElementLayout)> {
    use TypeClass::{Complex, Floating, Pair};
    Some(match handle {
        c::MPI_REAL2 => (Floating, ElementLayout::F16),
        c::MPI_FLOAT | c::MPI_REAL | c::MPI_REAL4 => (Floating, ElementLayout::F32),
        c::MPI_DOUBLE | c::MPI_DOUBLE_PRECISION | c::MPI_REAL8 => (Floating, ElementLayout::F64),
        c::MPI_LONG_DOUBLE | c::MPI_REAL16 => (Floating, ElementLayout::F128),
        c::MPI_COMPLEX4 => (Complex, ElementLayout::C16),
        c::MPI_C_COMPLEX | c::MPI_CXX_FLOAT_COMPLEX | c::MPI_COMPLEX | c::MPI_COMPLEX8 => {
            (Complex, ElementLayout::C32)
        }
        c::MPI_C_DOUBLE_COMPLEX
        | c::MPI_CXX_DOUBLE_COMPLEX
        | c::MPI_DOUBLE_COMPLEX
        | c::MPI_COMPLEX16 => (Complex, ElementLayout::C64),
        c::MPI_C_LONG_DOUBLE_COMPLEX | c::MPI_CXX_LONG_DOUBLE_COMPLEX | c::MPI_COMPLEX32 => {
            (Complex, ElementLayout::C128)
        }
        c::MPI_FLOAT_INT => (Pair, ElementLayout::F32I32),
        c::MPI_DOUBLE_INT => (Pair, ElementLayout::F64I32),
        c::MPI_LONG_INT | c::MPI_2INT | c::MPI_2INTEGER => (Pair, ElementLayout::I32I32),
        c::MPI_SHORT_INT => (Pair, ElementLayout::I16I32),
        BasicType::LONG_LONG_PAIR | BasicType::WIDE_LONG_INT => (Pair, ElementLayout::I64I32),
        c::MPI_LONG_DOUBLE_INT => (Pair, ElementLayout::F128I32),
        c::MPI_2REAL => (Pair, ElementLayout::F32F32),
        c::MPI_2DOUBLE_PRECISION => (Pair, ElementLayout::F64F64),
        _ => return None,
    })
}
