//! The names under which the host looks for exports of a program. Other functions and globals are
//! [taken out](super::pruning).

/// Where a command begins.
pub const START: &str = "_start";
/// The constructors of a reactor, and of a command.
pub const INITIALIZE: &str = "_initialize";
pub const CONSTRUCTORS: &str = "__wasm_call_ctors";
/// What a function prepares once, and the sign that its constructors run that.
pub const ZYGOTE: &str = "_faasm_zygote";
pub const RUNS_ZYGOTE: &str = "_faasm_runs_zygote";
/// `main`, with arguments or without.
pub const MAIN: &str = "main";
pub const MAIN_VOID: &str = "__main_void";
/// Where threads begin.
pub const THREAD_START: &str = "wasi_thread_start";
/// The sign that its libc begins in the working directory.
pub const BEGINS_IN_PWD: &str = "_faasm_begins_in_pwd";
/// Of its libc.
pub const FLUSH: &str = "fflush";
pub const MALLOC: &str = "malloc";
pub const FREE: &str = "free";
pub const STACK_POINTER: &str = "__stack_pointer";

/// All of these.
pub const ALL: [&str; 13] = [
    START,
    INITIALIZE,
    CONSTRUCTORS,
    ZYGOTE,
    RUNS_ZYGOTE,
    MAIN,
    MAIN_VOID,
    THREAD_START,
    BEGINS_IN_PWD,
    FLUSH,
    MALLOC,
    FREE,
    STACK_POINTER,
];
