//! The steps of a build: compiling each source, and then linking.

use std::path::Path;

use faasm_terminal::out;
use rayon::prelude::*;

use super::args::Stage;
use super::compile::{self, CompileStep};
use super::error::{CcError, CcResult};
use super::flags::BuildContext;
use super::fortran::compile::FortranStep;
use super::fortran::libraries::FortranToolchain;
use super::link::LinkStep;
use super::objects::LinkerInputs;
use super::process::{Invocation, ToolOutput};
use super::threading::ThreadWarning;
use super::{abi, args, blas, common_symbols, exceptions, lto};

pub enum Plan<'a> {
    /// One run of a compiler that needs nothing from the driver but its options.
    Forward(Invocation),
    Build(BuildPlan<'a>),
}

pub struct BuildPlan<'a> {
    context: &'a BuildContext,
    compilations: Vec<Compilation<'a>>,
    /// The link command depends on what the objects contain, so it is derived from these only after
    /// the compilations.
    inputs: LinkerInputs,
    exceptions: bool,
}

enum Compilation<'a> {
    Clang(CompileStep<'a>),
    Fortran(FortranStep<'a>),
}

impl<'a> Plan<'a> {
    pub fn new(context: &'a BuildContext, inputs: LinkerInputs) -> CcResult<Self> {
        let request = &context.request;
        // Clang rejects a single output for several sources.
        let is_ambiguous = request.output.is_some() && request.sources.len() > 1;
        let is_forwarded = match request.stage {
            Stage::Preprocess | Stage::Compile if context.fortran.is_some() && is_ambiguous => {
                return Err(CcError::AmbiguousOutput);
            }
            _ if context.fortran.is_some() => false,
            Stage::Preprocess if request.wrapper.fortran && request.link_args.is_empty() => {
                let flang = FortranToolchain::without_libraries(&context.cache, context.abi())?;
                return Ok(Self::Forward(fortran_query(context, &flang.flang())));
            }
            Stage::Preprocess => true,
            Stage::Compile => is_ambiguous || request.sources.is_empty(),
            Stage::SharedLibrary | Stage::Program => false,
        };
        if is_forwarded {
            return Ok(Self::Forward(forwarded(context)));
        }
        if request.sources.iter().any(|source| source.is_stdin()) {
            let path = compile::stdin_path(context);
            let file = std::fs::File::create(&path);
            let copied = file.and_then(|mut file| std::io::copy(&mut std::io::stdin(), &mut file));
            copied.map_err(CcError::file(&path))?;
        }
        let exceptions = exceptions::decide(context, &inputs)?;
        let step = |index: usize| match &context.fortran {
            Some(toolchain) if request.sources[index].is_fortran() => {
                Compilation::Fortran(FortranStep::new(context, toolchain, index))
            }
            _ => Compilation::Clang(CompileStep::new(context, index, exceptions)),
        };
        let compilations = (0..request.sources.len()).map(step).collect();
        Ok(Self::Build(BuildPlan { context, compilations, inputs, exceptions }))
    }

    /// Prints the commands to stderr, as clang does for `-###`.
    pub fn print(self) -> CcResult<()> {
        let print = |line: &dyn std::fmt::Display| out::stderr(format!("{line}\n").as_bytes());
        match self {
            Self::Forward(clang) => print(&clang),
            Self::Build(plan) => {
                for step in &plan.compilations {
                    match step {
                        Compilation::Clang(step) => print(&step.invocation()),
                        Compilation::Fortran(step) => {
                            step.invocations().iter().for_each(|command| print(command));
                        }
                    }
                }
                if let Some(link) = plan.into_link_step()? {
                    print(&link);
                }
            }
        }
        Ok(())
    }

    pub fn execute(self) -> CcResult<()> {
        match self {
            Self::Forward(clang) => clang.run(),
            Self::Build(plan) => {
                plan.compile()?;
                abi::note::print(plan.context);
                plan.into_link_step()?.map_or(Ok(()), |link| link.run())
            }
        }
    }
}

impl<'a> BuildPlan<'a> {
    /// Compiles all sources, even after one has failed, and prints their messages in order.
    fn compile(&self) -> CcResult<()> {
        let (request, toolchain) = (&self.context.request, &self.context.toolchain);
        let wants_threads = request.thread_setting.unwrap_or(request.asks_for_threads);
        if wants_threads && toolchain.threads.is_none() && !request.links() {
            self.context.warn(ThreadWarning::Toolchain);
        }
        let run = |step: &Compilation<'_>| match step {
            Compilation::Clang(step) => step.run(),
            Compilation::Fortran(step) => {
                let output = step.run()?;
                if let Some(object) = step.output.as_ref().filter(|_| output.code == 0) {
                    common_symbols::record_common_blocks(object)?;
                }
                Ok(output)
            }
        };
        let outputs: Vec<CcResult<ToolOutput>> = match &self.compilations[..] {
            // A Fortran source may use the modules of those before it.
            steps if steps.len() == 1 || self.context.fortran.is_some() => {
                steps.iter().map(run).collect()
            }
            steps => steps.par_iter().map(run).collect(),
        };
        let results: Vec<_> = outputs.into_iter().map(|output| output?.report()).collect();
        results.into_iter().collect()
    }

    fn into_link_step(mut self) -> CcResult<Option<LinkStep<'a>>> {
        let request = &self.context.request;
        if !request.links() {
            return Ok(None);
        }
        let object = |step| match step {
            Compilation::Clang(step) => step.object,
            Compilation::Fortran(step) => step.output,
        };
        let objects: Vec<_> = self.compilations.into_iter().filter_map(object).collect();
        self.inputs.add_compiled(request, &objects)?;
        // This precedes the steps that add objects, which have the ABI of the toolchain.
        abi::link::of_inputs(request, &self.inputs)?;
        blas::add_routines(self.context, &mut self.inputs)?;
        lto::optimize(self.context, &mut self.inputs)?;
        LinkStep::new(self.context, self.inputs, self.exceptions).map(Some)
    }
}

/// Flang answers the queries for the compiler's version, and clang those for the target and paths.
fn fortran_query(context: &BuildContext, flang: &Path) -> Invocation {
    let queries = ["--version", "-v", "-dumpversion"];
    match queries.into_iter().find(|query| context.request.has_option(&[query])) {
        Some(query) => {
            let target = format!("--target={}", context.toolchain.target(false));
            Invocation::new(flang).args(["--driver-mode=flang", &target, query])
        }
        None => forwarded(context),
    }
}

fn forwarded(context: &BuildContext) -> Invocation {
    let request = &context.request;
    let mut clang =
        context.compiler(request.exceptions != Some(false)).args(&request.output_options);
    for arg in &request.link_args {
        clang = match arg {
            args::LinkArg::Source(index) => clang.args(request.sources[*index].args()),
            args::LinkArg::File(path) => clang.args(["-x", "none"]).arg(path),
            args::LinkArg::Library(_)
            | args::LinkArg::Linker(_)
            | args::LinkArg::PreferStatic(_) => clang,
        };
    }
    clang.args(request.output.iter().flat_map(|path| ["-o".as_ref(), path.as_os_str()]))
}
