//! Routes for a user's files.

use std::time::Duration;

use faasm_api::calls::DeletedView;
use faasm_api::files::{FileView, FilesView, UsageView};
use faasm_api::times::format_timestamp;
use faasm_tar::TarMember;

use super::ClusterClient;
use super::file_name::FileName;
use super::request::request;
use super::streaming::BodySource;
use super::transport::IncomingReply;
use crate::exit::CliResult;

/// Directory entries per page.
const PAGE_SIZE: usize = 10_000;
/// Timeout for a change that may affect many files.
const BULK_TIMEOUT: Duration = Duration::from_secs(3600);

impl ClusterClient {
    /// Returns metadata. A symbolic link is followed only if the path ends with a slash.
    pub fn file_info(&self, path: &FileName) -> CliResult<FileView> {
        self.json(request("GET", path.url()).query("info"))
    }

    pub fn file_usage(&self, path: &FileName) -> CliResult<UsageView> {
        self.json(request("GET", path.url()).query("usage"))
    }

    /// Lists one page of a directory. `after` is empty for the first page.
    pub fn list_files(&self, path: &FileName, after: &str) -> CliResult<FilesView> {
        self.json(request("GET", path.url()).param("most", [PAGE_SIZE]).param("after", [after]))
    }

    pub fn download_file(&self, path: &FileName) -> CliResult<IncomingReply> {
        self.transfer(request("GET", path.url()), BodySource::Empty)
    }

    /// Downloads a file or a directory as a tar archive.
    pub fn download_archive(&self, path: &FileName) -> CliResult<IncomingReply> {
        self.transfer(request("GET", path.url()).query("pack"), BodySource::Empty)
    }

    /// Uploads a file with the mode and time in `metadata`, and creates its parent directories.
    pub fn upload_file(
        &self,
        path: &FileName,
        source: BodySource,
        metadata: Option<&TarMember>,
    ) -> CliResult<FileView> {
        let req = request("PUT", path.url()).query("parents");
        let req = req.param("mode", metadata.map(|member| format!("{:o}", member.mode)));
        let req = req.list("modified", metadata.map(|member| format_timestamp(member.modified)));
        self.transfer_json(req, source)
    }

    /// Unpacks a tar archive into a directory, which is created if necessary.
    pub fn upload_archive(&self, path: &FileName, archive: &[u8]) -> CliResult<UsageView> {
        let req = request("PUT", path.url()).query("unpack&parents");
        self.json(req.body(archive).timeout(BULK_TIMEOUT))
    }

    pub fn create_directory(&self, path: &FileName, parents: bool) -> CliResult<FileView> {
        let req = request("PUT", path.url()).query("folder").flag("parents", parents);
        self.json(req.timeout(BULK_TIMEOUT))
    }

    /// `to` is a path among the files of the same user.
    pub fn rename_file(&self, path: &FileName, to: &str) -> CliResult<FileView> {
        self.json(request("POST", path.url()).param("rename", [to]).timeout(BULK_TIMEOUT))
    }

    /// `to` is a path among the files of the same user.
    pub fn copy_file(&self, path: &FileName, to: &str) -> CliResult<FileView> {
        self.json(request("POST", path.url()).param("copy", [to]).timeout(BULK_TIMEOUT))
    }

    pub fn delete_file(&self, path: &FileName, recursive: bool) -> CliResult<DeletedView> {
        self.json(request("DELETE", path.url()).flag("recursive", recursive).timeout(BULK_TIMEOUT))
    }
}
