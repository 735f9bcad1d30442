//! The routes for backups and restores.

use std::io::Read;
use std::time::Duration;

use faasm_api::backup::{BackupStoredView, KEY_HEADER, RestoreStatusView, RestoredView};
use faasm_api::calls::DeletedView;
use faasm_backup::format::BackupKey;
use ureq::SendBody;

use super::ClusterClient;
use super::request::{RESPONSE_TIMEOUT, request};
use super::streaming::BodySource;
use super::transport::{IncomingReply, parse_error, parse_error_body, transport_error};
use crate::exit::{CliError, CliResult, ExitCodes};

/// The check for an empty cluster waits for the failover of shards.
const STATUS_TIMEOUT: Duration = Duration::from_secs(120);
/// The node has a deadline for each step, and so responds or closes the connection much earlier.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(7 * 24 * 3600);
/// From the last byte, when the node may still have megabytes of small records to restore.
const RESTORE_RESPONSE_TIMEOUT: Duration = Duration::from_secs(3600);

impl ClusterClient {
    /// Starts a backup, whose bytes are the body of the reply.
    pub fn backup(&self, key: &BackupKey) -> CliResult<IncomingReply> {
        let req = request("GET", "/v1/backup").header(KEY_HEADER, Some(key.to_text()));
        self.transfer(req, BodySource::Empty)
    }

    pub fn report_backup_stored(&self) -> CliResult<BackupStoredView> {
        self.json(request("PUT", "/v1/backup/stored").idempotent())
    }

    pub fn restore_status(&self) -> CliResult<RestoreStatusView> {
        self.json(request("GET", "/v1/restore").timeout(STATUS_TIMEOUT))
    }

    pub fn abandon_restore(&self) -> CliResult<DeletedView> {
        self.json(request("DELETE", "/v1/restore"))
    }

    /// Sends a backup to one node. There is no failover, because the body can be read only once.
    pub fn restore(&self, body: &mut dyn Read, key: Option<&BackupKey>) -> CliResult<RestoredView> {
        let no_nodes = || CliError::new(ExitCodes::Unreachable, "the cluster has no nodes");
        let base = self.failover_order().next().ok_or_else(no_nodes)?;
        self.verify_cluster(base, RESPONSE_TIMEOUT)?;
        let req = request("PUT", "/v1/restore").header(KEY_HEADER, key.map(BackupKey::to_text));
        let request = self.head(base, &req).body(SendBody::from_reader(body));
        let request = self
            .agent
            .configure_request(request.map_err(CliError::local)?)
            .timeout_send_body(Some(RESTORE_TIMEOUT))
            .timeout_recv_response(Some(RESTORE_RESPONSE_TIMEOUT))
            .build();
        let mut reply = self.agent.run(request).map_err(|error| transport_error(base, &error))?;
        let body = reply.body_mut().read_to_vec().map_err(|error| transport_error(base, &error))?;
        match reply.status().is_success() {
            true => serde_json::from_slice(&body).map_err(parse_error),
            false => {
                Err(CliError::from_response(&parse_error_body(reply.status().as_u16(), &body)))
            }
        }
    }
}
