//! The default and the version gate of the setting `on_disconnect`.

use faasm_wire::calls::endpoint::OnDisconnect;
use faasm_wire::function::{FunctionSettings, StoredLayer};
use faasm_wire::protocol::{ClusterVersion, PROTOCOL_0_4};

use crate::error::SettingsError;

/// The layers that identify a Python package. It cannot declare the default itself, because nodes
/// of the previous release reject a package with a default that they do not know.
const PYTHON_LAYERS: [&str; 2] = ["python", "faasm"];

/// Keeps the setting out of the log while some members may be unable to parse it.
pub fn check(
    settings: &mut FunctionSettings,
    version: &ClusterVersion,
) -> Result<(), SettingsError> {
    if !version.allows(PROTOCOL_0_4) && settings.on_disconnect.take() == Some(OnDisconnect::Finish)
    {
        return Err(SettingsError::FinishUnsupported);
    }
    Ok(())
}

/// Makes a Python endpoint finish its calls by default, as WSGI and ASGI servers do. Returns a
/// warning if the cluster version prevents that.
pub fn apply_default(
    settings: &mut FunctionSettings,
    layers: &[StoredLayer],
    version: &ClusterVersion,
) -> Option<String> {
    let has_layer = |name: &str| layers.iter().any(|layer| layer.name == name);
    if !settings.http
        || settings.on_disconnect.is_some()
        || !PYTHON_LAYERS.into_iter().all(has_layer)
    {
        return None;
    }
    if !version.allows(PROTOCOL_0_4) {
        let warning = "a client that disconnects cancels its call; to let such calls finish, run \
                       `faasm upgrade finalize`, then `faasm config` with --on-disconnect finish";
        return Some(warning.to_owned());
    }
    settings.on_disconnect = Some(OnDisconnect::Finish);
    None
}
