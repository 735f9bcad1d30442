//! JSON types for files. Fields are only ever added.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A file, directory or symbolic link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FileView {
    /// The name within its directory; empty for the root directory.
    pub name: String,
    /// `file`, `folder` or `link`.
    pub kind: String,
    /// The size in bytes; for a link, the length of its target.
    pub size: u64,
    /// The permissions in octal, as for `chmod`.
    pub mode: String,
    /// The modification time, such as `2026-12-22T05:01:06.123456789Z`.
    pub modified: String,
    /// The target of a symbolic link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// The version of a file's content, as in the header `ETag`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etag: Option<String>,
}

impl FileView {
    pub fn is_directory(&self) -> bool {
        self.kind == "folder"
    }
}

/// A page of a directory listing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FilesView {
    /// The entries, sorted by name.
    pub files: Vec<FileView>,
    /// The `after` parameter for the next page; null on the last page.
    pub next: Option<String>,
}

/// The usage of a directory tree or of a single file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UsageView {
    /// The number of files. A file with several hard links counts once.
    pub files: u64,
    /// The number of directories, including the top one.
    #[serde(rename = "folders")]
    pub directories: u64,
    /// The number of symbolic links.
    pub links: u64,
    /// The total size of the files in bytes.
    pub bytes: u64,
}

/// The files that the ranks of a job wrote.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobFilesView {
    /// Pass this as `since` to list only the files that changed after this response.
    pub at: u64,
    /// The changed files, sorted by path.
    pub files: Vec<JobFileView>,
}

/// A file that ranks of a job wrote.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobFileView {
    /// The absolute path, as on the machine that submitted the job.
    pub path: String,
    /// The size in bytes.
    pub size: u64,
    /// The permissions in octal.
    pub mode: String,
}

/// The parts of lazily uploaded files that a job's ranks are waiting for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WantedView {
    /// Each part as `FILE.PART` with zero-based indexes, such as `3.0`.
    pub wanted: Vec<String>,
}
