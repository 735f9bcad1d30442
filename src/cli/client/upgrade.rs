//! Routes for rolling upgrades.

use faasm_api::upgrade::UpgradeView;

use super::ClusterClient;
use super::request::request;
use crate::exit::CliResult;

impl ClusterClient {
    pub fn upgrade_status(&self) -> CliResult<UpgradeView> {
        self.json(request("GET", "/v1/upgrade"))
    }

    pub fn finalize_upgrade(&self) -> CliResult<UpgradeView> {
        self.json(request("POST", "/v1/upgrade/finalize"))
    }
}
