//! `faasm faasmctl-proxy`, which translates the requests of Faasm's client into those of the HTTP API.
//!
//! That client has neither tokens nor TLS. The proxy therefore listens only on loopback, and requires
//! a random secret, so that other accounts and web pages cannot use the token that it holds.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `server` | Connections, the secret and the routes |
//! | `planner` | Invocations and their results |
//! | `uploads` | Modules and files |
//! | `messages` | The JSON of Faasm's planner |

mod messages;
mod planner;
mod server;
mod uploads;

use std::ffi::OsString;
use std::io::Write;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use clap::Args;
use faasm_terminal::hint::quote;
use faasm_types::id::Name;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;

use self::planner::Planner;
use self::server::ProxyServer;
use self::uploads::Uploads;
use crate::client::ClusterClient;
use crate::exit::{CliError, CliResult};
use crate::local::interrupt::InterruptSignal;
use crate::{GlobalArgs, out};

/// How often the proxy checks whether its command has exited.
const EXIT_POLL: Duration = Duration::from_millis(20);
/// After SIGINT or SIGTERM, the command has this long to exit before it is killed.
const EXIT_GRACE: Duration = Duration::from_secs(10);
/// A shell reports a signal as this number plus the signal's.
const SIGNAL_EXIT_BASE: i32 = 128;

/// Arguments of `faasm faasmctl-proxy`.
#[derive(Debug, Args)]
#[command(after_help = "\
With a command, the proxy runs it with FAASM_INI_FILE set, and exits with its exit code. Without
one, it prints that variable, and serves until it is interrupted.

Examples:
  faasm faasmctl-proxy -- faasmctl upload demo hello hello.wasm
  faasm faasmctl-proxy --user demo -- ./experiment.sh
  faasm faasmctl-proxy")]
pub struct ProxyArgs {
    /// User whose functions see the files of `faasmctl upload.file`; can be repeated [default: your
    /// own user].
    #[arg(long = "user", value_name = "USER", value_parser = Name::new)]
    users: Vec<Name>,
    /// Command that uses faasmctl, with its arguments.
    #[arg(trailing_var_arg = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

pub fn run(globals: &GlobalArgs, args: &ProxyArgs) -> CliResult<u8> {
    let client = ClusterClient::find(globals)?;
    let own_user = Name::new(&client.whoami()?.user).map_err(CliError::local)?;
    let users = if args.users.is_empty() { vec![own_user] } else { args.users.clone() };
    let uploads = Uploads::new(client.clone(), users);

    let failed = |error| CliError::local(format!("failed to start the proxy: {error}"));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).map_err(failed)?;
    let port = listener.local_addr().map_err(failed)?.port();
    let credentials = format!("faasmctl:{:032x}", rand::random::<u128>());
    let interrupt = InterruptSignal::watch()?;
    let ini_file = write_ini_file(&credentials, port).map_err(failed)?;
    let planner = Planner::new(client, uploads.clone());
    ProxyServer::new(&credentials, planner, uploads).start(listener).map_err(failed)?;

    if let [program, arguments @ ..] = &args.command[..] {
        return run_command(Command::new(program).args(arguments), ini_file.path(), &interrupt);
    }
    out::line(format_args!("export FAASM_INI_FILE={}", quote(ini_file.path())))?;
    out::note("faasm: run that line in the shell that uses faasmctl; Ctrl-C stops the proxy");
    while !interrupt.wait(Duration::from_secs(3600)) {}
    Ok(0)
}

/// Only its owner can read the file, which is deleted when it is dropped.
fn write_ini_file(credentials: &str, port: u16) -> std::io::Result<NamedTempFile> {
    let mut file = tempfile::Builder::new().prefix("faasm-").suffix(".ini").tempfile()?;
    writeln!(file, "[Faasm]\nbackend = proxy")?;
    for service in ["upload", "planner"] {
        // The client inserts the host into a URL, from which its HTTP library takes the credentials.
        writeln!(file, "{service}_host = {credentials}@127.0.0.1\n{service}_port = {port}")?;
    }
    Ok(file)
}

fn run_command(
    command: &mut Command,
    ini_file: &Path,
    interrupt: &InterruptSignal,
) -> CliResult<u8> {
    // The secret must not be sent to a web proxy that the environment names.
    let exempt = std::env::var("no_proxy").or_else(|_| std::env::var("NO_PROXY"));
    let exempt = match exempt.as_deref() {
        Ok("*") => "*".to_owned(),
        Ok(hosts) if !hosts.is_empty() => format!("{hosts},127.0.0.1"),
        _ => "127.0.0.1".to_owned(),
    };
    let program = command.get_program().to_owned();
    let failed = |error| CliError::local(format!("failed to run {}: {error}", quote(&program)));
    command.env("FAASM_INI_FILE", ini_file).env("no_proxy", exempt);
    let mut child = command.spawn().map_err(failed)?;
    let mut kill_at = None;
    loop {
        if let Some(status) = child.try_wait().map_err(failed)? {
            let code = status.code().or(status.signal().map(|number| SIGNAL_EXIT_BASE + number));
            return Ok(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX));
        }
        if let Some(kill_at) = kill_at {
            if Instant::now() >= kill_at {
                child.kill().map_err(failed)?;
            }
            std::thread::sleep(EXIT_POLL);
        } else if interrupt.wait(EXIT_POLL) {
            kill_at = Some(Instant::now() + EXIT_GRACE);
            kill_process(Pid::from_child(&child), Signal::TERM).map_err(|it| failed(it.into()))?;
        }
    }
}
