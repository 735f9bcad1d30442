//! The JSON about files of users, as types. Fields are only ever added.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A file, a folder or a link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FileView {
    /// Its name in its folder; empty for the folder above all others.
    pub name: String,
    /// `file`, `folder` or `link`.
    pub kind: String,
    /// In bytes; of a link, the length of its target.
    pub size: u64,
    /// Who may do what, in octal digits as `chmod` takes them.
    pub mode: String,
    /// When its content changed last, as in `2026-12-22T05:01:06.123456789Z`.
    pub modified: String,
    /// Where a link leads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// The version of a file's content, as in the header `ETag`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etag: Option<String>,
}

impl FileView {
    /// Whether it is a folder.
    pub fn is_folder(&self) -> bool {
        self.kind == "folder"
    }
}

/// Some of what is in a folder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FilesView {
    /// In order of their names.
    pub files: Vec<FileView>,
    /// There is more behind this name: ask with `?after=`.
    pub next: Option<String>,
}

/// What is in a folder and all below it, or what one file takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UsageView {
    /// Files, each once, however many names it has.
    pub files: u64,
    /// Folders, with the first one.
    pub folders: u64,
    /// Symbolic links.
    pub links: u64,
    /// Bytes in all files.
    pub bytes: u64,
}

/// What ranks of a job wrote, in order of the paths.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobFilesView {
    /// Ask with `?since=` this to be told what changed after this answer.
    pub at: u64,
    /// Files that changed.
    pub files: Vec<JobFileView>,
}

/// A file that ranks of a job wrote.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobFileView {
    /// Its whole path, as on the machine on which the job was started.
    pub path: String,
    /// In bytes.
    pub size: u64,
    /// Who may do what, in octal digits.
    pub mode: String,
}

/// Parts of files that ranks of a job wait for, which whoever started it has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WantedView {
    /// Each as the number of the file and that of the part, both from 0, as in `3.0`.
    pub wanted: Vec<String>,
}
