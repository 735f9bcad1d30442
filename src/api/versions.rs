//! The JSON type for the versions of a function.

use faasm_types::id::NodeId;
use faasm_wire::InvalidSettings;
use faasm_wire::function::{FunctionSettings, UploadOptions};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::calls::FunctionView;
use super::function_config::FunctionConfig;

/// The retained versions of a function.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VersionsView {
    /// The function's name, as `user/name`.
    pub function: String,
    /// The versions, newest first. The first is the current one.
    pub versions: Vec<FunctionView>,
    /// The number of the version that a rollback restores by default. Absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<u64>,
}

impl FunctionView {
    /// The configuration that the view describes, without the values of secrets.
    pub fn config(&self) -> Result<FunctionConfig, InvalidSettings> {
        let pin = self.pin.iter().map(|node| node.parse::<NodeId>()).collect::<Result<_, _>>()?;
        let options = UploadOptions { policy: self.policy.parse()?, retries: self.retries, pin };
        let settings = FunctionSettings {
            on_disconnect: self.on_disconnect,
            cpus: self.cpus,
            actor: self.actor,
            reserve_memory: self.reserve_memory.unwrap_or(0),
            ..self.settings.clone()
        };
        Ok(FunctionConfig { limits: self.limits.clone(), options, settings })
    }
}
