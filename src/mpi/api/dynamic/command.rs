//! Turns the command, the arguments and the info keys of a spawn into a request, at the root.

use faasm_instance::ENV_ARG_PREFIX;
use faasm_instance::module_file::{ModuleFileError, ModuleFinder};
use faasm_types::id::Name;
use faasm_wire::mpi::processes::{ModuleFile, ProcessOptions, SpawnCommand};

use super::keys;
use crate::api::context::CallContext;
use crate::api::env::info::hints;
use crate::arguments::non_null;
use crate::constants as c;
use crate::error::{MpiError, Result, error};
use crate::hints::InfoHints;

/// The limit on all commands, arguments and keys of a spawn, in bytes. They travel in one message.
pub const MAX_SPAWN_BYTES: usize = 256 << 10;
/// The bytes that a string or a list takes in that message, in addition to its content.
const ITEM_OVERHEAD: usize = 16;
/// The keys of a spawn that the children find in `MPI_INFO_ENV`.
const INHERITED_KEYS: [&str; 7] =
    ["soft", "host", "arch", "wdir", "path", "file", keys::INITIAL_ERRHANDLER];

/// The arguments of a spawn that describe one command.
#[derive(Debug, Clone, Copy)]
pub struct CommandArguments {
    pub command: u32,
    /// A null-terminated array of strings, or `MPI_ARGV_NULL`.
    pub argv: u32,
    pub max_ranks: u32,
    pub info: i32,
}

/// Charges an item of `len` bytes to what remains of [`MAX_SPAWN_BYTES`].
fn charge(remaining: &mut usize, len: usize) -> Result<()> {
    *remaining = remaining.checked_sub(len + ITEM_OVERHEAD).ok_or_else(too_large)?;
    Ok(())
}

fn too_large() -> MpiError {
    let reason = format!("the commands and their arguments exceed {MAX_SPAWN_BYTES} bytes");
    MpiError::new(c::MPI_ERR_SPAWN, reason)
}

fn read_text(cx: &CallContext<'_>, address: u32, remaining: &mut usize) -> Result<String> {
    let bytes = cx.memory().read_string(non_null(address)?, *remaining)?.ok_or_else(too_large)?;
    charge(remaining, bytes.len())?;
    String::from_utf8(bytes).map_err(|_| MpiError::arg("a command or argument is not valid UTF-8"))
}

fn read_argv(cx: &CallContext<'_>, argv: u32, remaining: &mut usize) -> Result<Vec<String>> {
    let mut args = Vec::new();
    if argv == 0 {
        return Ok(args);
    }
    for at in (argv..=u32::MAX).step_by(cx.pointer_bytes() as usize) {
        match cx.memory().read_i32(at)?.cast_unsigned() {
            0 => break,
            address => args.push(read_text(cx, address, remaining)?),
        }
    }
    Ok(args)
}

/// Builds one command. `remaining` is what is left of [`MAX_SPAWN_BYTES`].
pub async fn build(
    cx: &mut CallContext<'_>,
    arguments: CommandArguments,
    remaining: &mut usize,
) -> Result<SpawnCommand> {
    let command = read_text(cx, arguments.command, remaining)?;
    let mut args = read_argv(cx, arguments.argv, remaining)?;
    let (hints, max) = (hints(cx, arguments.info)?, arguments.max_ranks);
    let soft =
        keys::parse(&hints, "soft", "triplets as in 1:8:2,16", |it| keys::soft_sizes(it, max));
    let sizes = soft?.unwrap_or_else(|| vec![max]);
    if sizes.is_empty() {
        let reason = format!("the info key soft allows no number of ranks up to {max}");
        return error(c::MPI_ERR_SPAWN, reason);
    }
    let endpoint = cx.rank().endpoint.clone();
    let local = endpoint.node_of(endpoint.rank()).expect("a rank knows its own node");
    let hosts = keys::parse(&hints, "host", "nodes as in n1,n2:4", |it| keys::hosts(it, local))
        .map_err(with_spawn_class)?;
    let map_by = keys::text(&hints, "map_by")?.map(|value| value.to_ascii_lowercase());
    keys::parse(&hints, keys::INITIAL_ERRHANDLER, "a predefined handler", keys::errhandler)?;
    let mut info = vec![("command".to_owned(), command.clone())];
    info.push(("maxprocs".to_owned(), max.to_string()));
    for key in INHERITED_KEYS {
        info.extend(keys::text(&hints, key)?.map(|value| (key.to_owned(), value)));
    }
    let variables = keys::text(&hints, "env")?.unwrap_or_default();
    let assignments = variables.lines().filter(|line| line.find('=').is_some_and(|at| at > 0));
    args.extend(assignments.map(|line| format!("{ENV_ARG_PREFIX}{line}")));
    let process = ProcessOptions { info, ..locate(cx, &command, &hints).await? };
    let info_len: usize = process.info.iter().map(|(key, value)| key.len() + value.len()).sum();
    let hosts = hosts.unwrap_or_default();
    let lists_len = 4 * sizes.len() + ITEM_OVERHEAD * (hosts.len() + 2 * process.info.len());
    charge(remaining, info_len + lists_len + 4 * variables.len() + process.directory.len())?;
    let map_by_node = map_by.map(|policy| policy.starts_with("node"));
    Ok(SpawnCommand { process, args, sizes, hosts, map_by_node })
}

/// An unknown host is a failure to spawn, as in other implementations.
fn with_spawn_class(error: MpiError) -> MpiError {
    match error {
        MpiError::Mpi(_, reason) => MpiError::Mpi(c::MPI_ERR_SPAWN, reason),
        other => other,
    }
}

/// Finds the children's working directory and program. The program is the caller's own if the
/// command is its name, or else a module in the job's files, or else a function of the user.
async fn locate(
    cx: &mut CallContext<'_>,
    command: &str,
    hints: &InfoHints,
) -> Result<ProcessOptions> {
    let no_files = || MpiError::new(c::MPI_ERR_SPAWN, "the rank has no files");
    let finder = ModuleFinder::of(cx.state()).ok_or_else(no_files)?;
    let current = finder.namespace.current_directory();
    let directory = match keys::text(hints, "wdir")? {
        Some(wdir) => cx.wait(finder.directory(&join(&current, &wdir))).await.map_err(|error| {
            let reason = format!("the working directory {wdir:?} {error}");
            MpiError::new(c::MPI_ERR_SPAWN, reason)
        })?,
        None => current.clone(),
    };
    let (parent, file) = command.rsplit_once('/').unwrap_or((".", command));
    let name = Name::for_program(file.strip_suffix(".py").unwrap_or(file));
    let own = cx.state().call.key.clone();
    let own_module = cx.rank().dynamic.spawned.as_ref().and_then(|it| it.process.module);
    let (is_own, path) = (name == own.name, keys::text(hints, "path")?.unwrap_or_default());
    let module = if is_own && parent == "." {
        own_module
    } else {
        let listed = path.split(':').filter(|it| !it.is_empty()).map(|it| join(&current, it));
        let directories: Vec<_> = listed.chain([directory.clone(), current.clone()]).collect();
        match cx.wait(search(&finder, &directories, command)).await {
            Ok(module) => Some(module),
            Err(_) if is_own => own_module,
            Err(ModuleFileError::Missing) if parent == "." || parent == own.user.as_str() => None,
            Err(reason @ ModuleFileError::Missing) => {
                let reason =
                    format!("{command:?} {reason} in the job's files; send it with --file");
                return error(c::MPI_ERR_SPAWN, reason);
            }
            Err(reason) => return error(c::MPI_ERR_SPAWN, format!("{command:?} {reason}")),
        }
    };
    Ok(ProcessOptions { name: name.to_string(), module, directory, info: Vec::new() })
}

/// Returns the first module with this name, with or without `.wasm`. If there are only other files,
/// returns the error of the first.
async fn search(
    finder: &ModuleFinder,
    directories: &[String],
    command: &str,
) -> std::result::Result<ModuleFile, ModuleFileError> {
    let other = command.strip_suffix(".wasm").map_or_else(|| format!("{command}.wasm"), Into::into);
    let mut paths: Vec<String> = Vec::new();
    for directory in directories {
        for path in [join(directory, command), join(directory, &other)] {
            if !paths.contains(&path) {
                paths.push(path);
            }
        }
    }
    let mut failure = ModuleFileError::Missing;
    for path in paths {
        match finder.load(&path).await {
            Ok(module) => return Ok(module),
            Err(error) if matches!(failure, ModuleFileError::Missing) => failure = error,
            Err(_) => {}
        }
    }
    Err(failure)
}

fn join(directory: &str, path: &str) -> String {
    match path.starts_with('/') {
        true => path.to_owned(),
        false => format!("{}/{path}", directory.trim_end_matches('/')),
    }
}
