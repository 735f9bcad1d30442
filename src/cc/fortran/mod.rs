//! Compiles Fortran. Flang has no WebAssembly target, so it generates LLVM IR for a stand-in with
//! the same sizes of types. The driver translates that IR, and clang optimizes and compiles it.
//!
//! | file or directory | responsibility |
//! |---|---|
//! | `options` | Suffixes, and the options of gfortran and flang |
//! | `compile` | Compiling one source |
//! | `extensions` | Editing a source for the GNU intrinsics that flang lacks |
//! | `repairs` | Editing a source for what flang gets wrong |
//! | `backslashes` | The repair of backslashes in formats and Hollerith constants |
//! | `overflow` | Arrays whose size overflows in flang |
//! | `fir` | Working around what flang cannot generate for the stand-in |
//! | `value_structures` | Passing structures by value |
//! | `matmul` | Calling the matrix product of BLAS |
//! | `quad_constants` | Keeping constants of quadruple precision exact |
//! | `ir` | The translation |
//! | `openmp` | Repairing flang's OpenMP |
//! | `units` | The modules that a source defines and uses |
//! | `dependencies` | `-M` and `-MD` |
//! | `libraries` | Finding the compiler, and building the libraries in `sdk/fortran` |
//! | `link` | What a link needs for Fortran |

mod backslashes;
pub mod compile;
mod dependencies;
mod extensions;
mod fir;
mod ir;
pub mod libraries;
pub mod link;
mod matmul;
mod openmp;
pub mod options;
mod overflow;
mod quad_constants;
mod repairs;
pub mod units;
mod value_structures;

pub use ir::Untranslatable;
