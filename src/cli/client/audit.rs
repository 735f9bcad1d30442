//! The route for the audit log.

use faasm_api::audit::AuditView;

use super::ClusterClient;
use super::request::request;
use crate::exit::CliResult;

impl ClusterClient {
    /// `filters` has the name of each query parameter, and its value if it is set.
    pub fn audit_log(&self, filters: &[(&'static str, Option<String>)]) -> CliResult<AuditView> {
        let all = request("GET", "/v1/audit");
        self.json(filters.iter().fold(all, |req, (name, value)| req.param(name, value)))
    }
}
