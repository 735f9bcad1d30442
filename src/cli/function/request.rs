//! An upload request: the module, the function's name and its settings.

use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::str::FromStr;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use faasm_api::calls::{ErrorView, FunctionView, OPEN_MODE_WARNING};
use faasm_api::function_config::{FunctionConfig, SettingName};
use faasm_terminal::progress::Progress;
use faasm_types::id::{BlobHash, FunctionKey, Name};
use faasm_wire::function::FunctionSettings;
use faasm_wire::function::module::{InvalidModule, MAX_MODULE, check_format, check_program};
use faasm_wire::function::package::{MAX_PACKAGE, Package, PackagePart};

use crate::client::ClusterClient;
use crate::exit::{CliError, CliResult};
use crate::out::table::size;
use crate::{GlobalArgs, out};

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
            _ => CliError::from_response(&ErrorView::new("FAASM_EINVAL", detail)),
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

pub fn has_code(error: &CliError, code: &str) -> bool {
    error.response.as_ref().is_some_and(|response| response.code == code)
}

/// Prints what a node reported about a new version: the log of its initialisation, warnings, and the
/// settings that it dropped or kept.
pub fn print_notes(view: &FunctionView) {
    /// `faasm dev` uploads after every edit.
    static WARNED_OF_OPEN_MODE: AtomicBool = AtomicBool::new(false);
    if !view.initialization_log.is_empty() {
        out::stderr(format!("{}\n", view.initialization_log.trim_end_matches('\n')).as_bytes());
    }
    for warning in &view.warnings {
        if warning != OPEN_MODE_WARNING || !WARNED_OF_OPEN_MODE.swap(true, Ordering::Relaxed) {
            out::note(format_args!("faasm: warning: {warning}"));
        }
    }
    let previous = view.version_number.saturating_sub(u64::from(!view.unchanged));
    if !view.kept.is_empty() {
        out::note(format_args!("faasm: kept from version {previous}: {}", as_options(&view.kept)));
    }
    if !view.dropped.is_empty() {
        let level = if view.origin == "upload" { "warning: " } else { "" };
        let options = as_options(&view.dropped);
        out::note(format_args!("faasm: {level}dropped from version {previous}: {options}"));
    }
}

fn as_options(labels: &[String]) -> String {
    labels.iter().map(|label| format!("--{label}")).collect::<Vec<_>>().join(", ")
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
            false => Name::new(text.trim()).map(|name| Self { user: None, name }),
        };
        parsed.map_err(|error| error.to_string())
    }
}

impl FunctionName {
    /// Whether this is `name` without a user.
    pub fn is(&self, name: &str) -> bool {
        self.user.is_none() && self.name.as_str() == name
    }

    pub fn has_user(&self) -> bool {
        self.user.is_some()
    }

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
#[derive(Debug, Default, PartialEq, Eq)]
pub struct UploadRequest {
    /// Limits and placement, keyed by the name of their query parameter.
    pub parameters: BTreeMap<&'static str, String>,
    pub settings: FunctionSettings,
    /// Whether the function keeps the settings that the request does not name.
    pub keep_settings: bool,
    /// The settings that are not kept. This includes those that are set to their default, which
    /// `settings` cannot express.
    pub unset: Vec<SettingName>,
    /// The settings that come from a manifest, if the module is built from a project.
    pub declared: Option<Vec<SettingName>>,
}

/// Explains why an endpoint has no URL, and what to do about it.
pub const NO_WEB_LISTENER: &str = "the node has no web listener, so it does not serve endpoints; \
     restart it with `faasm node --web ADDRESS`, or for a local cluster run `faasm cluster down` and \
     `faasm cluster up --web`";

impl UploadRequest {
    /// A request with limits comparable to those of a native process.
    pub fn for_mpi_program() -> Self {
        Self { parameters: [("preset", "mpi".to_owned())].into(), ..Self::default() }
    }

    /// Records that everything in the request so far comes from a manifest.
    pub fn mark_declared(&mut self) {
        let config = FunctionConfig { settings: self.settings.clone(), ..Default::default() };
        let settings = config.customized().into_iter().map(|setting| setting.name);
        let parameters = self.parameters.keys().filter_map(|name| match *name {
            "preset" => None,
            "output" => Some(SettingName::item("output", "size")),
            "run_time" => Some(SettingName::whole("run-time")),
            "reserve_memory" => Some(SettingName::whole("reserve-memory")),
            name => Some(SettingName::whole(name)),
        });
        self.declared = Some(SettingName::abbreviate(settings.chain(parameters).collect()));
    }

    /// The query parameters.
    pub fn query(&self) -> Vec<(&'static str, String)> {
        let mut query = Vec::from_iter(self.parameters.clone());
        query.extend(self.declared.iter().flatten().map(|name| ("declared", name.to_string())));
        if self.keep_settings {
            query.push(("keep_settings", "true".to_owned()));
            query.extend(self.unset.iter().map(|name| ("unset", name.to_string())));
            if self.declared.as_ref().is_some_and(Vec::is_empty) {
                query.push(("declared", String::new()));
            }
        }
        query
    }

    /// Uploads, and prints the log and the warnings of the function's initialisation. Returns once
    /// every node knows the function.
    pub fn send(
        &self,
        client: &ClusterClient,
        function: &FunctionKey,
        module: &Bytes,
    ) -> CliResult<FunctionView> {
        self.check(client, function)?;
        let upload = |body: &[u8]| {
            let size = size(body.len() as u64);
            let _progress = Progress::step(format!("uploading and compiling {function} ({size})"));
            client.upload_function(function, body, &self.query(), &self.settings)
        };
        let view = match thin_package(client, &function.user, module)?.map(|thin| upload(&thin)) {
            Some(Err(error)) if has_code(&error, MISSING_PART_CODE) => upload(&module[..])?,
            Some(result) => result?,
            None => upload(&module[..])?,
        };
        print_notes(&view);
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

    /// Rejects options that lack another option, unless the function keeps that one.
    pub fn check(&self, client: &ClusterClient, function: &FunctionKey) -> CliResult<()> {
        let keeps = |option: &'static str| -> CliResult<bool> {
            if !self.keep_settings || self.unset.contains(&SettingName::whole(option)) {
                return Ok(false);
            }
            let current = match client.function(function) {
                Err(error) if has_code(&error, "FAASM_ENOENT") => return Ok(false),
                current => current?.config().map_err(CliError::local)?,
            };
            Ok(current.customized().iter().any(|setting| setting.name.option == option))
        };
        let has_retries = || match self.parameters.get("retries") {
            Some(count) => Ok(count != "0"),
            None => keeps("retries"),
        };
        if !self.settings.retry_on.is_empty() && !has_retries()? {
            let message = "--retry-on requires --retries, which sets the number of retries";
            return Err(CliError::usage(message));
        }
        if self.settings.lacks_http() && !keeps("http")? {
            return Err(CliError::usage("--on-disconnect, --public and --domain require --http"));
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
