//! Routes for rolling upgrades.

use super::ClusterClient;
use super::request::request;
use crate::api::upgrade::UpgradeView;
use crate::cli::exit::CliResult;

impl ClusterClient {
    pub fn upgrade_status(&self) -> CliResult<UpgradeView> {
        self.json(request("GET", "/v1/upgrade"))
    }

    pub fn finalize_upgrade(&self) -> CliResult<UpgradeView> {
        self.json(request("POST", "/v1/upgrade/finalize"))
    }
}
