//! Parses the path and query parameters of file requests.

use std::fmt;

use axum::extract::FromRequestParts;
use faasm_api::times::parse_timestamp;
use faasm_files::MAX_PATH;
use faasm_types::id::Name;
use http::request::Parts;

use crate::error::ApiError;
use crate::input::extract::path_param;
use crate::input::query;
use crate::values::parameters::ValuesPath;

/// The maximum and default number of entries on a page of a directory listing.
const MAX_PAGE_SIZE: usize = 10_000;
const DEFAULT_PAGE_SIZE: usize = 1_000;

/// The `{user}/{*path}` of a request. Only admins may name a user other than themselves.
#[derive(Debug, Clone)]
pub struct FilePath {
    pub user: Name,
    /// The absolute path, with a leading slash.
    pub path: String,
}

impl fmt::Display for FilePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.user, self.path)
    }
}

impl<S: Send + Sync> FromRequestParts<S> for FilePath {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let ValuesPath(user) = ValuesPath::from_request_parts(parts, state).await?;
        Self::of(user, &path_param(parts, "path").await?)
    }
}

impl FilePath {
    /// Validates a path and makes it absolute.
    pub fn of(user: Name, path: &str) -> Result<Self, ApiError> {
        if path.len() >= MAX_PATH || path.contains('\0') {
            let reason =
                format!("a path must be shorter than {MAX_PATH} bytes and must not contain NUL");
            return Err(ApiError::invalid(reason));
        }
        Ok(Self { user, path: format!("/{}", path.trim_start_matches('/')) })
    }

    /// Another path of the same user.
    pub fn with_path(&self, path: &str) -> Result<Self, ApiError> {
        Self::of(self.user.clone(), path)
    }

    /// The last component; empty for the root directory.
    pub fn name(&self) -> &str {
        self.path.trim_end_matches('/').rsplit('/').next().unwrap_or_default()
    }

    /// The path of the parent directory.
    pub fn parent(&self) -> &str {
        self.path.trim_end_matches('/').rsplit_once('/').map_or("", |(parent, _)| parent)
    }
}

/// What a GET returns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FileReadKind {
    /// A file's content, or a page of a directory listing.
    Content { after: String, limit: usize },
    /// The entry's metadata.
    Info,
    /// The number and total size of the entries.
    Usage,
    /// A tar archive.
    Archive,
}

/// Parses the query of a GET.
pub fn parse_get(query: Option<&str>) -> Result<FileReadKind, ApiError> {
    let (mut after, mut limit, mut other) = (String::new(), DEFAULT_PAGE_SIZE, None);
    for (name, value) in query::parse(query)? {
        let is_on = || query::parse_bool(&name, &value);
        match name.as_str() {
            "info" if is_on()? => other = Some(FileReadKind::Info),
            "usage" if is_on()? => other = Some(FileReadKind::Usage),
            "pack" if is_on()? => other = Some(FileReadKind::Archive),
            "info" | "usage" | "pack" => {}
            "after" => after = value,
            "most" => limit = value.parse().unwrap_or(0),
            _ => return Err(query::unknown_parameter(&name, "after, most, info, usage, pack")),
        }
    }
    match (1..=MAX_PAGE_SIZE).contains(&limit) {
        true => Ok(other.unwrap_or(FileReadKind::Content { after, limit })),
        false => Err(query::invalid_parameter("most", format!("expected 1 to {MAX_PAGE_SIZE}"))),
    }
}

/// Parses the cursor and the page size of a directory listing.
pub fn parse_list(query: Option<&str>) -> Result<(String, usize), ApiError> {
    let (mut after, mut limit) = (String::new(), DEFAULT_PAGE_SIZE);
    for (name, value) in query::parse(query)? {
        match name.as_str() {
            "after" => after = value,
            "limit" => limit = value.parse().unwrap_or(0),
            _ => return Err(query::unknown_parameter(&name, "after, limit")),
        }
    }
    Ok((after, query::check_limit(limit, MAX_PAGE_SIZE)?))
}

/// What a PUT creates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FilePutKind {
    /// A file with the body as its content.
    File,
    /// The members of the archive in the body.
    Archive,
    Directory,
    /// A symbolic link to this path.
    Link(String),
}

/// Optional metadata for a written entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FilePutMetadata {
    /// If absent, an existing file keeps its permissions.
    pub mode: Option<u32>,
    /// The modification time, in nanoseconds since 1970.
    pub modified: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FilePutOptions {
    /// Whether to create missing parent directories.
    pub parents: bool,
    pub kind: FilePutKind,
    pub metadata: FilePutMetadata,
}

/// Parses the query of a PUT.
pub fn parse_put(query: Option<&str>) -> Result<FilePutOptions, ApiError> {
    const ALLOWED: &str = "parents, mode, modified, folder, link, unpack";
    let (mut parents, mut kind, mut metadata) =
        (false, FilePutKind::File, FilePutMetadata::default());
    for (name, value) in query::parse(query)? {
        match name.as_str() {
            "parents" => parents = query::parse_bool(&name, &value)?,
            "folder" if query::parse_bool(&name, &value)? => kind = FilePutKind::Directory,
            "unpack" if query::parse_bool(&name, &value)? => kind = FilePutKind::Archive,
            "folder" | "unpack" => {}
            "link" => kind = FilePutKind::Link(value),
            "mode" => metadata.mode = Some(parse_mode(&value)?),
            "modified" => {
                let reason = "expected a timestamp such as 2026-12-22T05:01:06Z";
                let invalid = || query::invalid_parameter(&name, reason);
                metadata.modified = Some(parse_timestamp(&value).ok_or_else(invalid)?);
            }
            _ => return Err(query::unknown_parameter(&name, ALLOWED)),
        }
    }
    Ok(FilePutOptions { parents, kind, metadata })
}

fn parse_mode(text: &str) -> Result<u32, ApiError> {
    let mode = u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= 0o7777);
    mode.ok_or_else(|| query::invalid_parameter("mode", "expected octal digits, such as 644"))
}

/// The operation of a POST, with its destination path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FilePostAction {
    Rename(String),
    Copy(String),
}

/// Parses the query of a POST into the operation and whether to create missing parent directories.
pub fn parse_post(query: Option<&str>) -> Result<(FilePostAction, bool), ApiError> {
    const ALLOWED: &str = "rename, copy, parents";
    let (mut change, mut parents) = (None, false);
    for (name, value) in query::parse(query)? {
        let new = match name.as_str() {
            "parents" => {
                parents = query::parse_bool(&name, &value)?;
                continue;
            }
            "rename" => FilePostAction::Rename(value),
            "copy" => FilePostAction::Copy(value),
            _ => return Err(query::unknown_parameter(&name, ALLOWED)),
        };
        if change.replace(new).is_some() {
            let reason = "only one rename or copy is allowed per request";
            return Err(query::invalid_parameter(&name, reason));
        }
    }
    let missing = || format!("no operation was specified; the query parameters are: {ALLOWED}");
    Ok((change.ok_or_else(|| ApiError::invalid(missing()))?, parents))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_whole_and_below_their_user() {
        let user = || Name::new("alice").unwrap();
        let path = FilePath::of(user(), "a//b/c/").unwrap();
        assert_eq!(path.to_string(), "alice/a//b/c/");
        assert_eq!((path.name(), path.parent()), ("c", "/a//b"));
        let first = path.with_path("").unwrap();
        assert_eq!((first.path.as_str(), first.name(), first.parent()), ("/", "", ""));
        for wrong in ["a\0b", &"x".repeat(MAX_PATH)] {
            assert_eq!(path.with_path(wrong).unwrap_err().status(), 400);
        }
    }

    #[test]
    fn queries_are_parsed_and_validated() {
        let names = FileReadKind::Content { after: "a b".into(), limit: 5 };
        assert_eq!(parse_get(Some("after=a%20b&most=5")), Ok(names));
        assert_eq!(parse_get(Some("info&usage=false")), Ok(FileReadKind::Info));
        let about = FilePutMetadata { mode: Some(0o755), modified: Some(1_500_000_000) };
        let query = "mode=755&modified=1970-01-01T00:00:01.5Z&parents";
        assert_eq!(
            parse_put(Some(query)),
            Ok(FilePutOptions { parents: true, kind: FilePutKind::File, metadata: about })
        );
        assert_eq!(parse_put(Some("link=..%2Fa")).unwrap().kind, FilePutKind::Link("../a".into()));
        assert_eq!(parse_put(Some("unpack&folder=0")).unwrap().kind, FilePutKind::Archive);
        assert_eq!(
            parse_post(Some("copy=/b&parents")),
            Ok((FilePostAction::Copy("/b".into()), true))
        );
        for query in ["most=0", "most=10001", "limit=1", "info=maybe"] {
            assert_eq!(parse_get(Some(query)).unwrap_err().status(), 400, "{query}");
        }
        for query in ["mode=888", "mode=17777", "modified=now", "offset=1"] {
            assert_eq!(parse_put(Some(query)).unwrap_err().status(), 400, "{query}");
        }
        for query in ["", "parents", "rename=a&copy=b", "move=x"] {
            assert_eq!(parse_post(Some(query)).unwrap_err().status(), 400, "{query}");
        }
    }
}
