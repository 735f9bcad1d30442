//! The checks of the settings `cpus` and `reserve_memory`. They are not compared with the sizes of the
//! nodes, because a larger node may join before the function is called.

use faasm_api::function_config::FunctionConfig;
use faasm_wire::protocol::{ClusterVersion, PROTOCOL_0_4};

use crate::error::SettingsError;

pub fn check(config: &FunctionConfig, version: &ClusterVersion) -> Result<(), SettingsError> {
    // Members of the previous release would be unable to parse the log entry.
    if config.settings.has_reservation() && !version.allows(PROTOCOL_0_4) {
        return Err(SettingsError::ReservationUnsupported);
    }
    let (reserved, limit) = (config.settings.reserve_memory, config.limits.memory);
    if reserved > limit {
        return Err(SettingsError::ReservationAboveLimit { reserved, limit });
    }
    Ok(())
}
