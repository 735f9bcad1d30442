//! The two ABIs of C, C++ and Fortran, and how a command selects one.
//!
//! | file | responsibility |
//! |---|---|
//! | `link` | Deriving the ABI from objects, rejecting a mixture, and lowering the module |
//! | `note`, `long_uses` | Telling a build that has not chosen that its `long` has 32 bits |

pub mod link;
mod long_uses;
pub mod note;

use std::ffi::OsString;
use std::fmt;

use super::error::{CcError, CcResult};

pub const VARIABLE: &str = "FAASM_ABI";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Abi {
    /// `long` and pointers have 32 bits. Released objects and stored data depend on that, so it
    /// stays the default.
    #[default]
    Ilp32,
    /// They have 64 bits, as on Linux. The code is compiled for wasm64, and lowered after the link.
    Lp64,
}

impl Abi {
    const ALL: [Self; 2] = [Self::Ilp32, Self::Lp64];

    pub fn name(self) -> &'static str {
        match self {
            Self::Ilp32 => "ilp32",
            Self::Lp64 => "lp64",
        }
    }

    /// Ignores the case of the name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|abi| name.eq_ignore_ascii_case(abi.name()))
    }

    /// Parses `-milp32` or `-mlp64`.
    pub fn from_option(option: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|abi| option.strip_prefix("-m") == Some(abi.name()))
    }

    /// Returns what the last option selects, or else the environment, or `None` if neither does.
    pub(crate) fn chosen(args: &[OsString]) -> CcResult<Option<Self>> {
        if let Some(abi) = args.iter().rev().find_map(|arg| Self::from_option(arg.to_str()?)) {
            return Ok(Some(abi));
        }
        let Some(value) = std::env::var_os(VARIABLE).filter(|value| !value.is_empty()) else {
            return Ok(None);
        };
        let name = value.to_string_lossy();
        Self::from_name(&name).map(Some).ok_or_else(|| CcError::InvalidAbi(name.into_owned()))
    }

    pub fn pointer_bytes(self) -> u64 {
        match self {
            Self::Ilp32 => 4,
            Self::Lp64 => 8,
        }
    }

    /// The type of `size_t` in LLVM's IR, and that of a pointer in WebAssembly's assembly.
    pub fn size_type(self) -> &'static str {
        match self {
            Self::Ilp32 => "i32",
            Self::Lp64 => "i64",
        }
    }
}

impl fmt::Display for Abi {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
