//! Decides whether a program is linked with threads. `docs/guides/threads.md` has the rules for
//! users.

use super::args::{Request, Stage};
use super::error::{CcError, CcResult};
use super::objects::SymbolResolution;

const THREAD_STARTERS: [&str; 2] = ["pthread_create", "thrd_create"];
/// Functions that work in the background if there are threads, but also work without.
const THREAD_USERS: [&str; 4] = ["timer_create", "aio_read", "aio_write", "lio_listio"];
pub const OPENMP_PREFIX: &str = "__kmpc_";

#[derive(Debug, Clone, Copy, Default)]
pub struct ThreadFacts<'a> {
    /// `FAASM_CC_THREADS`.
    setting: Option<bool>,
    toolchain_has_threads: bool,
    /// Whether `-pthread` or an equivalent was given to compile or to link.
    has_option: bool,
    names_thread_library: bool,
    starts_threads: bool,
    benefits_from_threads: bool,
    uses_openmp: bool,
    calls_dlopen: bool,
    /// Whether the module is a shared library or is linked against one.
    is_dynamic: bool,
    /// An object that cannot be linked with threads.
    single_threaded_object: Option<&'a str>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ThreadDecision<'a> {
    pub threaded: bool,
    pub warning: Option<ThreadWarning<'a>>,
}

/// Why a program does not get all that it uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ThreadWarning<'a> {
    #[error(
        "the program will be single-threaded: the toolchain has no libc with thread support. \
         `faasm setup --toolchain clang-22` builds one, or use a wasi-sdk with \
         wasm32-wasip1-threads"
    )]
    Toolchain,
    #[error(
        "the module will be single-threaded: shared libraries do not support threads; link \
         statically instead"
    )]
    SharedLibraries,
    #[error(
        "the program will be single-threaded because it uses dlopen; FAASM_CC_THREADS=yes enables \
         threads, but makes dlopen fail"
    )]
    DlopenKept,
    #[error("dlopen fails in a multithreaded program; set FAASM_CC_THREADS=no to disable threads")]
    DlopenLost,
    #[error(
        "the program will be single-threaded: {0} was compiled without support for threads; \
         recompile it with this compiler"
    )]
    Object(&'a str),
}

impl<'a> ThreadFacts<'a> {
    pub fn new(
        request: &Request,
        objects: &SymbolResolution<'a>,
        toolchain_has_threads: bool,
        has_shared_libraries: bool,
    ) -> Self {
        Self {
            setting: request.thread_setting,
            toolchain_has_threads,
            has_option: request.asks_for_threads
                || objects.find(|object| object.was_compiled_with_pthread).is_some(),
            names_thread_library: request.names_thread_library,
            starts_threads: objects.needs_any(&THREAD_STARTERS),
            benefits_from_threads: objects.needs_any(&THREAD_USERS),
            uses_openmp: objects.needs_prefix(OPENMP_PREFIX),
            calls_dlopen: objects.needs_any(&["dlopen"]),
            is_dynamic: has_shared_libraries || request.stage == Stage::SharedLibrary,
            single_threaded_object: objects.find(|object| object.is_single_threaded),
        }
    }

    pub fn decide(self) -> CcResult<ThreadDecision<'a>> {
        let needs_threads = self.starts_threads || self.uses_openmp;
        let wants_threads = needs_threads || self.has_option || self.benefits_from_threads;
        let without = |warns: bool, warning| {
            Ok(ThreadDecision { threaded: false, warning: warns.then_some(warning) })
        };
        let is_forced = self.setting == Some(true);
        if !self.setting.unwrap_or(wants_threads) {
            return Ok(ThreadDecision { threaded: false, warning: None });
        }
        if !self.toolchain_has_threads {
            return without(needs_threads || self.has_option, ThreadWarning::Toolchain);
        }
        if self.is_dynamic {
            return without(needs_threads, ThreadWarning::SharedLibraries);
        }
        // Threads and dlopen exclude each other. Threads win only if the build asks for them.
        let has_conflict = self.calls_dlopen && !is_forced;
        if has_conflict && !(self.starts_threads && (self.has_option || self.names_thread_library))
        {
            return without(needs_threads, ThreadWarning::DlopenKept);
        }
        match self.single_threaded_object {
            Some(name) if is_forced => Err(CcError::ObjectWithoutThreads(name.to_owned())),
            Some(name) => without(needs_threads || self.has_option, ThreadWarning::Object(name)),
            None => {
                let warning = has_conflict.then_some(ThreadWarning::DlopenLost);
                Ok(ThreadDecision { threaded: true, warning })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ThreadWarning::*;
    use super::*;

    #[test]
    fn a_program_gets_threads_if_it_starts_them_and_nothing_prevents_it() {
        let idle = ThreadFacts { toolchain_has_threads: true, ..ThreadFacts::default() };
        let starts = ThreadFacts { starts_threads: true, ..idle };
        let loads = ThreadFacts { calls_dlopen: true, ..starts };
        let openmp = ThreadFacts { uses_openmp: true, has_option: true, ..idle };
        let old = ThreadFacts { single_threaded_object: Some("a.o"), ..starts };
        for (facts, threaded, warning) in [
            (idle, false, None),
            (ThreadFacts { names_thread_library: true, ..idle }, false, None),
            (ThreadFacts { has_option: true, ..idle }, true, None),
            (ThreadFacts { has_option: true, calls_dlopen: true, ..idle }, false, None),
            (starts, true, None),
            (ThreadFacts { setting: Some(false), ..starts }, false, None),
            (ThreadFacts { toolchain_has_threads: false, ..starts }, false, Some(Toolchain)),
            (ThreadFacts { is_dynamic: true, ..starts }, false, Some(SharedLibraries)),
            (loads, false, Some(DlopenKept)),
            (ThreadFacts { names_thread_library: true, ..loads }, true, Some(DlopenLost)),
            (ThreadFacts { setting: Some(true), ..loads }, true, None),
            (ThreadFacts { calls_dlopen: true, ..openmp }, false, Some(DlopenKept)),
            (old, false, Some(Object("a.o"))),
        ] {
            assert_eq!(facts.decide().unwrap(), ThreadDecision { threaded, warning }, "{facts:?}");
        }
        assert!(ThreadFacts { setting: Some(true), ..old }.decide().is_err());
    }
}
