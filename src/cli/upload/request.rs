//! An upload request: the module, the function's name and its settings.

use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::str::FromStr;

use bytes::Bytes;

use crate::api::calls::{ErrorView, FunctionView};
use crate::cli::client::ClusterClient;
use crate::cli::exit::{CliError, CliResult};
use crate::cli::progress::Progress;
use crate::cli::table::size;
use crate::cli::{GlobalArgs, out};
use crate::id::{BlobHash, FunctionKey, Name};
use crate::wire::function::FunctionSettings;
use crate::wire::module::{InvalidModule, MAX_MODULE, check_format, check_program};
use crate::wire::package::{MAX_PACKAGE, Package, PackagePart};

/// Enough to identify the file format.
const HEADER_BYTES: u64 = 8;
/// The error with which a node rejects a thin package that omits a part which it no longer has.
const MISSING_PART_CODE: &str = "FAASM_ESTALE";

/// Reads a module or a package, and checks that it can run as a function. A file that is too large
/// or has the wrong format is rejected without reading all of it.
pub fn read_module(path: &Path) -> CliResult<Bytes> {
    let failed = |error| CliError::file(path, &error);
    let invalid = |reason: InvalidModule| {
        let detail = format!("{} {reason}", path.display());
        match reason {
            InvalidModule::TooLarge => CliError::local(detail),
            // Use a node's error, so that scripts need not care which side detected the problem.
            _ => {
                let code = "FAASM_EINVAL".into();
                CliError::from_response(&ErrorView { code, detail, call: None })
            }
        }
    };
    let file = File::open(path).map_err(failed)?;
    let mut module = Vec::new();
    (&file).take(HEADER_BYTES).read_to_end(&mut module).map_err(failed)?;
    let len = file.metadata().map_err(failed)?.len();
    match check_format(&module) {
        Ok(()) if len > MAX_PACKAGE as u64 => Err(InvalidModule::TooLarge),
        Err(InvalidModule::NotWasm) if len > MAX_MODULE as u64 => Err(InvalidModule::TooLarge),
        format => format,
    }
    .map_err(invalid)?;
    // A pipe reports no length, so the size is checked again after reading.
    module.reserve(len as usize);
    file.take(MAX_PACKAGE as u64).read_to_end(&mut module).map_err(failed)?;
    let module = Bytes::from(module);
    let package = Package::parse(&module)
        .map_err(|reason| CliError::local(format!("{} {reason}", path.display())))?;
    if matches!(&package.module, PackagePart::Inline(code) if code.len() > MAX_MODULE) {
        return Err(invalid(InvalidModule::TooLarge));
    }
    check_program(&module).map_err(invalid)?;
    Ok(module)
}

/// Splits the result of [`read_module`] into its parts.
pub fn parse_package(module: &Bytes) -> CliResult<Package> {
    Package::parse(module).map_err(|reason| CliError::local(format!("the module {reason}")))
}

/// Returns a package without the parts that the user's functions already have, or `None` if there
/// are no such parts. A module without layers is always sent whole.
fn thin_package(client: &ClusterClient, user: &Name, module: &Bytes) -> CliResult<Option<Vec<u8>>> {
    let package = parse_package(module)?;
    if package.layers.is_empty() {
        return Ok(None);
    }
    let functions = client.functions(Some(user))?.functions;
    let hashes = functions
        .iter()
        .flat_map(|view| view.layers.iter().map(|layer| &layer.hash).chain([&view.hash]));
    let stored: HashSet<BlobHash> = hashes.filter_map(|hash| hash.parse().ok()).collect();
    Ok((!stored.is_empty()).then(|| package.thin(|hash| stored.contains(hash)).encode()))
}

fn is_missing_part(error: &CliError) -> bool {
    error.response.as_ref().is_some_and(|response| response.code == MISSING_PART_CODE)
}

/// `USER/NAME`, or `NAME` for a function of the authenticated user.
#[derive(Debug, Clone)]
pub struct FunctionName {
    user: Option<Name>,
    pub name: Name,
}

impl FromStr for FunctionName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parsed = match text.contains('/') {
            true => text.parse().map(|FunctionKey { user, name }| Self { user: Some(user), name }),
            false => Name::new(text).map(|name| Self { user: None, name }),
        };
        parsed.map_err(|error| error.to_string())
    }
}

impl FunctionName {
    /// The full name. If no user was given, the cluster is queried for the authenticated user.
    pub fn key(&self, client: &ClusterClient) -> CliResult<FunctionKey> {
        let user = match &self.user {
            Some(user) => user.to_string(),
            None => client.whoami()?.user,
        };
        FunctionKey::new(&user, self.name.as_str()).map_err(CliError::local)
    }
}

/// The options that are sent with a module.
#[derive(Debug, Default)]
pub struct UploadRequest {
    /// Limits and placement, keyed by the name of their query parameter.
    pub parameters: BTreeMap<&'static str, String>,
    pub settings: FunctionSettings,
}

/// Explains why an endpoint has no URL, and what to do about it.
pub const NO_WEB_LISTENER: &str = "the node has no web listener, so it does not serve endpoints; \
     restart it with `faasm node --web ADDRESS`, or for a local cluster run `faasm cluster down` and \
     `faasm cluster up --web`";

impl UploadRequest {
    /// A request with limits comparable to those of a native process.
    pub fn for_mpi_program() -> Self {
        let limits =
            [("memory", "4GiB"), ("output", "1GiB"), ("log", "64MiB"), ("run_time", "24h")];
        let parameters = limits.map(|(name, value)| (name, value.to_owned())).into();
        Self { parameters, settings: FunctionSettings::default() }
    }

    /// Uploads, and prints the log and the warnings of the function's initialisation. Returns once
    /// every node knows the function.
    pub fn send(
        &self,
        client: &ClusterClient,
        function: &FunctionKey,
        module: &Bytes,
    ) -> CliResult<FunctionView> {
        self.check()?;
        let upload = |body: &[u8]| {
            let size = size(body.len() as u64);
            let _progress = Progress::step(format!("uploading and compiling {function} ({size})"));
            client.upload_function(function, body, &self.parameters, &self.settings)
        };
        let view = match thin_package(client, &function.user, module)?.map(|thin| upload(&thin)) {
            Some(Err(error)) if is_missing_part(&error) => upload(&module[..])?,
            Some(result) => result?,
            None => upload(&module[..])?,
        };
        if !view.initialization_log.is_empty() {
            out::stderr(format!("{}\n", view.initialization_log.trim_end_matches('\n')).as_bytes());
        }
        for warning in &view.warnings {
            out::note(format_args!("faasm: warning: {warning}"));
        }
        Ok(view)
    }

    /// Warns if `--ca`, which is for the connection to the cluster, seems meant for the function.
    pub fn warn_about_ca(&self, globals: &GlobalArgs, client: &ClusterClient) {
        let lacks_ca =
            !self.settings.network.is_empty() && self.settings.ca_certificates.is_empty();
        if globals.ca.is_some() && lacks_ca && !client.uses_tls() {
            out::note(
                "faasm: warning: --ca verifies the cluster; for a CA that the function trusts, \
                 use --net-ca",
            );
        }
    }

    fn check(&self) -> CliResult<()> {
        let has_retries = self.parameters.get("retries").is_some_and(|count| count != "0");
        if !self.settings.retry_on.is_empty() && !has_retries {
            let message = "--retry-on requires --retries, which sets the number of retries";
            return Err(CliError::usage(message));
        }
        if self.settings.lacks_http() {
            return Err(CliError::usage("--public and --domain require --http"));
        }
        let max = FunctionSettings::MAX_JSON_BYTES;
        if self.settings.to_json().len() <= max {
            return Ok(());
        }
        let ca_bytes = self.settings.ca_certificates.len();
        Err(CliError::usage(match ca_bytes > max / 2 {
            true => format!(
                "the certificates of --net-ca take {ca_bytes} bytes, but all settings together are \
                 limited to {max}; pass only your own CA, because public CAs are already trusted"
            ),
            false => format!("--env, --secret and --net exceed the combined limit of {max} bytes"),
        }))
    }
}
