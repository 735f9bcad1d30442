//! The exports that the host looks up in a program. All other function and global exports are
//! pruned.

/// The entry point of a WASI command.
pub const START: &str = "_start";
/// The constructors of a WASI reactor and of a command, respectively.
pub const INITIALIZE: &str = "_initialize";
pub const CONSTRUCTORS: &str = "__wasm_call_ctors";
/// A function's one-time initializer, and the marker that its constructors already call it.
pub const ZYGOTE: &str = "_faasm_zygote";
pub const RUNS_ZYGOTE: &str = "_faasm_runs_zygote";
/// The parts of `_start` before and from `main`, between which a snapshot is taken, and the function
/// that runs after it is restored.
pub const SNAPSHOT_INITIALIZE: &str = "_faasm_initialize";
pub const SNAPSHOT_MAIN: &str = "_faasm_main";
pub const SNAPSHOT_RESTORE: &str = "_faasm_restore";
/// An actor's message handler, and its optional hooks.
pub const ACTOR_TURN: &str = "_faasm_turn";
pub const ACTOR_WAKE: &str = "_faasm_wake";
pub const ACTOR_SAVE: &str = "_faasm_save";
pub const ACTOR_LOAD: &str = "_faasm_load";
/// The initializer of a module that was written for Wizer.
pub const WIZER_INITIALIZE: &str = "wizer.initialize";
/// `main` with and without arguments.
pub const MAIN: &str = "main";
pub const MAIN_VOID: &str = "__main_void";
/// The entry point of new threads.
pub const THREAD_START: &str = "wasi_thread_start";
/// Marks a program whose libc starts in the working directory.
pub const BEGINS_IN_PWD: &str = "_faasm_begins_in_pwd";
/// Symbols of the program's libc.
pub const FLUSH: &str = "fflush";
pub const MALLOC: &str = "malloc";
pub const FREE: &str = "free";
pub const STACK_POINTER: &str = "__stack_pointer";
/// The globals that bound the stack pointer: its lowest valid value,
/// and the distance from there to the top of the stack.
pub const STACK_LOW: &str = "_faasm_stack_low";
pub const STACK_SIZE: &str = "_faasm_stack_size";

/// Marks a program that can receive the signals of its MPI job.
pub const TAKES_SIGNALS: &str = "_faasm_takes_signals";
/// In such a program that may have handlers: the word in which the host sets bit N for signal N, the
/// word that says whether SIGTERM has a handler, and the function that runs the handlers.
pub const SENT_SIGNALS: &str = "_faasm_sent_signals";
pub const CATCHES_SIGTERM: &str = "_faasm_catches_sigterm";
pub const RUN_SIGNALS: &str = "_faasm_run_signals";

/// The address of CPython's runtime state, from which the host reads the frames of Python code.
pub const PYTHON_RUNTIME: &str = "_PyRuntime";

pub(crate) const ALL: [&str; 28] = [
    START,
    INITIALIZE,
    CONSTRUCTORS,
    ZYGOTE,
    RUNS_ZYGOTE,
    SNAPSHOT_INITIALIZE,
    SNAPSHOT_MAIN,
    SNAPSHOT_RESTORE,
    ACTOR_TURN,
    ACTOR_WAKE,
    ACTOR_SAVE,
    ACTOR_LOAD,
    WIZER_INITIALIZE,
    MAIN,
    MAIN_VOID,
    THREAD_START,
    BEGINS_IN_PWD,
    FLUSH,
    MALLOC,
    FREE,
    STACK_POINTER,
    STACK_LOW,
    STACK_SIZE,
    TAKES_SIGNALS,
    SENT_SIGNALS,
    CATCHES_SIGTERM,
    RUN_SIGNALS,
    PYTHON_RUNTIME,
];

/// The function table, which a program shares with its libraries.
pub const FUNCTION_TABLE: &str = "__indirect_function_table";

/// The exports that the host adds to a module start with this, which no C identifier does.
pub const HOST_PREFIX: &str = "faasm.";

/// The prefix of the names of generated functions that backtraces omit.
pub const GENERATED_PREFIX: &str = "faasm:";

/// A lowered program exports `malloc`, `free` and `fflush` with the host's types. The functions
/// themselves are exported with this prefix, for `sdk/c/src/posix/library_symbols.c`.
pub const LP64_PREFIX: &str = "faasm-lp64.";

/// The custom section that marks a lowered module. Released modules contain the name, so it never
/// changes.
pub const LP64_SECTION: &str = "faasm.lp64";

/// The custom section with which the compiler driver asks for null checks. Released modules contain
/// the name, so it never changes.
pub const NULL_CHECKS_SECTION: &str = "faasm.null-checks";
