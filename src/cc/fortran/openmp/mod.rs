//! Repairs what flang translates wrongly or not at all in OpenMP, at three stages of a compilation.
//! `docs/internals/fortran.md` lists the repairs.
//!
//! | file | stage | responsibility |
//! |---|---|---|
//! | `source` | source | Statements and directives of a preprocessed source |
//! | `directives` | source | Replacing directives with equivalent ones |
//! | `mlir` | HLFIR | Operations, regions and clauses |
//! | `pass` | HLFIR | Applying a rewrite to each operation |
//! | `nest` | HLFIR | The iteration space of a loop nest |
//! | `loops` | HLFIR | `lastprivate`, `linear`, `do simd` and `distribute parallel do` |
//! | `taskloop` | HLFIR | `taskloop` as a loop that creates tasks |
//! | `tasks` | HLFIR | Task reductions, and the variables that a task captures |
//! | `target` | HLFIR | The scalars of a `target` region |
//! | `copies` | HLFIR | Creating and destroying private copies |
//! | `llvm` | LLVM IR | Calls to the runtime, stack slots and `simd` metadata |

mod copies;
mod directives;
mod llvm;
mod loops;
mod mlir;
mod nest;
mod pass;
mod source;
mod target;
mod taskloop;
mod tasks;

pub use directives::rewrite_directives;
pub use llvm::repair_ir;
use mlir::Operation;
use pass::{Rewrite, RewriteContext};
pub use source::has_directives;

use super::ir::Untranslatable;

/// The staging option enables `private` and `firstprivate` on `target`.
pub const OPTIONS: [&str; 3] = ["-fopenmp", "-mmlir", "-enable-delayed-privatization-staging"];
/// Programs see version 4.5, as with gfortran, but may use the syntax of 5.2.
pub const ANNOUNCED_VERSION: [&str; 2] = ["-U_OPENMP", "-D_OPENMP=201511"];
pub const ACCEPTED_VERSION: [&str; 1] = ["-fopenmp-version=52"];
/// Parts of the warnings that only the accepted version causes.
const VERSION_WARNINGS: [&str; 2] = ["in flang is still incomplete", "has been deprecated"];

/// Flang passes 64-bit sizes to the `__kmpc` functions, but would declare them with 32 bits.
/// `repair_ir` narrows them.
const DECLARATIONS: &str = "\
llvm.func @__kmpc_copyprivate(!llvm.ptr, i32, i64, !llvm.ptr, !llvm.ptr, i32)
llvm.func @__kmpc_threadprivate_cached(!llvm.ptr, i32, !llvm.ptr, i64, !llvm.ptr) -> !llvm.ptr
llvm.func @__kmpc_omp_task_alloc(!llvm.ptr, i32, i32, i64, i64, !llvm.ptr) -> !llvm.ptr
llvm.func @__kmpc_omp_target_task_alloc(!llvm.ptr, i32, i32, i64, i64, !llvm.ptr, i64) -> !llvm.ptr
func.func private @__omp_flang_task_end(i64, i64, i64, i64, i32) -> i64
func.func private @__omp_flang_team_count(i64, i64) -> i64
func.func private @__omp_flang_team_chunk(i64, i64) -> i64
func.func private @__omp_flang_team_iteration(i64, i64) -> i64
func.func private @__omp_flang_event() -> i64
func.func private @__omp_flang_begin_reduction()
func.func private @__omp_flang_begin_combine()
func.func private @__omp_flang_end_combine()
func.func private @_FortranFaasmInitializePrivate(!fir.box<none>)
func.func private @_FortranFaasmAllocatePrivate(!fir.ref<!fir.box<none>>, !fir.box<none>, i32)
func.func private @_FortranFaasmDestroyPrivate(!fir.box<none>)";

/// Each rewrite and the operations that it applies to. Later ones see the results of earlier ones.
const REWRITES: [(&[&str], Rewrite); 16] = [
    (&["omp.private"], copies::repair_privatizer),
    (&["omp.workshare"], workshare_as_single),
    (&["omp.target"], target::copy_scalars),
    (&["omp.target"], target::map_host_values),
    (&["omp.loop_nest"], loops::test_original_bounds),
    (&["omp.wsloop"], loops::share_copies_with_simd),
    (&["omp.distribute", "omp.wsloop", "omp.simd"], loops::lower_linear),
    (&["omp.parallel"], loops::lower_distribute),
    (&["func.func", "omp.parallel", "omp.task", "omp.target"], taskloop::sink_temporaries),
    (&["omp.taskloop"], taskloop::lower),
    (&["omp.parallel", "omp.task"], loops::privatize_implied_do),
    (&["omp.taskgroup"], tasks::remove_task_reduction),
    (&["omp.task"], tasks::lower_in_reduction),
    (&["omp.task"], tasks::repair_captures),
    (&["omp.task"], tasks::set_event),
    (&["omp.parallel", "omp.teams", "omp.task", "omp.masked"], narrow_clauses),
];

/// Whether flang failed for lack of [`DECLARATIONS`], as when a source without directives uses a
/// module's `threadprivate` variable.
pub fn can_work_around(messages: &[u8]) -> bool {
    memchr::memmem::find(messages, b" @__kmpc_").is_some()
}

/// Also removes the indented lines that quote the source for such a warning.
pub fn without_version_warnings(messages: &[u8]) -> Vec<u8> {
    let mut is_removed = false;
    let lines = messages.split_inclusive(|byte| *byte == b'\n').filter(|line| {
        let line = String::from_utf8_lossy(line);
        if !line.starts_with(' ') {
            is_removed =
                line.contains("warning") && VERSION_WARNINGS.iter().any(|it| line.contains(it));
        }
        !is_removed
    });
    lines.flatten().copied().collect()
}

pub fn repair_hlfir(text: &str) -> Result<String, Untranslatable> {
    let mut file = mlir::parse(text);
    for module in file.iter_mut().filter(|it| it.name() == "module") {
        copies::check(module)?;
        let mut context = RewriteContext::new(module);
        for (names, rewrite) in REWRITES {
            context.apply(module, names, rewrite)?;
        }
        module.body_mut().extend(context.globals.into_iter().chain(mlir::parse(DECLARATIONS)));
    }
    Ok(mlir::print(&file))
}

/// OpenMP does not say how `workshare` divides its statements, so one thread may run them all.
fn workshare_as_single(operation: &mut Operation, _: &mut RewriteContext) -> Option<String> {
    operation.line = operation.line.replacen("omp.workshare", "omp.single", 1);
    Some(String::new())
}

/// Flang passes the arguments of these clauses to the runtime without converting their kind.
fn narrow_clauses(operation: &mut Operation, context: &mut RewriteContext) -> Option<String> {
    let mut before = String::new();
    for name in ["num_threads", "num_teams", "thread_limit", "priority", "filter"] {
        let Some(argument) = operation.clause(name).map(str::to_owned) else { continue };
        for typed in argument.split(" to ").filter(|it| !it.is_empty() && !it.ends_with("i32")) {
            let ((value, kind), new) = (typed.split_once(" : ")?, context.fresh());
            before += &format!("{new} = fir.convert {value} : ({kind}) -> i32\n");
            operation.line = operation.line.replacen(typed, &format!("{new} : i32"), 1);
        }
    }
    Some(before)
}
