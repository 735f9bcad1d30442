//! The errors of deployments.

use faasm_api::calls::SETTINGS_HEADER;
use faasm_api::query::QueryError;
use faasm_config::units::format_size;
use faasm_handles::ComponentError;
use faasm_instance::ModuleError;
use faasm_types::errno::Errno;
use faasm_types::id::{BlobHash, CallId, FunctionKey, Name, NodeId};
use faasm_wire::InvalidSettings;
use faasm_wire::actors::ActorMode;
use faasm_wire::function::module::InvalidModule;
use faasm_wire::function::package::InvalidPackage;

/// Why the requested settings are invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    #[error(transparent)]
    Query(#[from] QueryError),
    #[error("invalid {SETTINGS_HEADER} header: not valid UTF-8")]
    HeaderNotUtf8,
    #[error("invalid {SETTINGS_HEADER} header: {0}")]
    Header(InvalidSettings),
    #[error("{0}")]
    Merged(InvalidSettings),
    #[error("on_disconnect, public and domain apply only to endpoints; add http")]
    NotAnEndpoint,
    #[error("invalid ca_certificates: {0}")]
    Certificates(String),
    #[error(
        "--on-disconnect finish requires a newer cluster version; run `faasm upgrade finalize`"
    )]
    FinishUnsupported,
    #[error(
        "--cpus and --reserve-memory require a newer cluster version; run `faasm upgrade finalize`"
    )]
    ReservationUnsupported,
    #[error(
        "the reservation of {} exceeds the memory limit of {}; lower --reserve-memory or raise --memory",
        format_size(*.reserved),
        format_size(*.limit)
    )]
    ReservationAboveLimit { reserved: u64, limit: u64 },
    #[error("--actor requires a newer cluster version; run `faasm upgrade finalize`")]
    ActorsUnsupported,
    #[error("--actor cannot be combined with --http; let an endpoint send messages to the actors")]
    ActorEndpoint,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DeployError {
    #[error(transparent)]
    Component(ComponentError),
    #[error(transparent)]
    Settings(#[from] SettingsError),
    #[error(
        "functions of user {user} may not serve {domain}; an admin can allow it with \
         `faasm user set {user} --domain {domain}`"
    )]
    DomainDenied { user: Name, domain: String },
    #[error(
        "functions of user {user} may not connect to {rule}; an admin can allow it with \
         `faasm user set {user} --net {}`, or for all users with the setting function.network",
        shlex::try_quote(.rule).unwrap_or_default()
    )]
    NetworkDenied { user: Name, rule: String },
    #[error("node {pin} is not in the cluster, whose nodes are {known}")]
    UnknownNode { pin: NodeId, known: String },
    #[error("the body {0}")]
    Module(InvalidModule),
    #[error("the body {0}")]
    Package(InvalidPackage),
    #[error("invalid archive for the layer {name}: {reason}")]
    Layer { name: String, reason: String },
    #[error("no function of user {0} has the part {1}; upload the whole package")]
    UnknownPart(Name, BlobHash),
    #[error(transparent)]
    Compile(ModuleError),
    #[error(
        "MPI programs with a 64-bit long require a newer cluster version; run `faasm upgrade \
         finalize`, or build with FAASM_ABI=ilp32"
    )]
    Lp64MpiUnsupported,
    #[error("the module did not compile within {0} s")]
    CompileTimeout(u64),
    #[error("{detail}")]
    Initialization { call: CallId, code: Errno, detail: String },
    #[error("node {0} was removed from the cluster; upload through another node")]
    NodeRemoved(NodeId),
    #[error("other requests keep changing {0}; try again")]
    Contention(FunctionKey),
    #[error("function {0} not found; list functions with `faasm functions {user}`", user = .0.user)]
    NotFound(FunctionKey),
    #[error("{key} has no version {number}; it has {retained}")]
    UnknownVersion { key: FunctionKey, number: u64, retained: String },
    #[error("{0} has no earlier version; see `faasm versions {0}`")]
    NoEarlierVersion(FunctionKey),
    #[error("cannot restore version {0}: {1}")]
    Rollback(u64, Box<DeployError>),
    #[error(
        "--actor requires a message handler, but the module does not export `_faasm_turn`; for an \
         example, run `faasm new NAME --template actor`"
    )]
    NoMessageHandler,
    #[error(
        "{key} has {mode} actors, so it must keep `--actor {mode}`; to change that, first delete \
         them with `faasm actors rm {key} --all`"
    )]
    ActorModeChange { key: FunctionKey, mode: ActorMode },
    #[error(
        "{0} has actors; first delete them with `faasm actors rm {0} --all`, or delete both with \
         `faasm delete {0} --with-actors`"
    )]
    HasActors(FunctionKey),
}

impl DeployError {
    pub fn code(&self) -> Errno {
        match self {
            Self::Component(cause) => cause.code(),
            Self::Rollback(_, cause) => cause.code(),
            Self::Initialization { code, .. } => *code,
            Self::Module(InvalidModule::TooLarge) | Self::Package(InvalidPackage::TooLarge) => {
                Errno::TooBig
            }
            Self::Module(_) | Self::Package(_) | Self::Layer { .. } => Errno::Inval,
            Self::Settings(_) | Self::UnknownNode { .. } | Self::NoMessageHandler => Errno::Inval,
            Self::ActorModeChange { .. } | Self::HasActors(_) => Errno::Exist,
            Self::Compile(ModuleError::Invalid(_)) | Self::Lp64MpiUnsupported => Errno::Inval,
            Self::Compile(ModuleError::Unavailable(_)) | Self::NodeRemoved(_) => Errno::Unavailable,
            Self::DomainDenied { .. } | Self::NetworkDenied { .. } => Errno::Perm,
            Self::UnknownPart(..) => Errno::Stale,
            Self::CompileTimeout(_) => Errno::TimedOut,
            Self::Contention(_) => Errno::Again,
            Self::NotFound(_) | Self::UnknownVersion { .. } | Self::NoEarlierVersion(_) => {
                Errno::NoEnt
            }
        }
    }
}

impl<E: Into<ComponentError>> From<E> for DeployError {
    fn from(error: E) -> Self {
        Self::Component(error.into())
    }
}
