//! Parses the path and query parameters of file requests.

use std::fmt;

use axum::extract::{FromRequestParts, RawPathParams};
use http::request::Parts;

use crate::api::times::parse_moment;
use crate::files::MAX_PATH;
use crate::gateway::error::ApiError;
use crate::gateway::query;
use crate::gateway::values::asked::ValuesPath;
use crate::id::Name;

/// The maximum and default number of entries on a page of a directory listing.
const MOST: usize = 10_000;
const DEFAULT: usize = 1_000;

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
        let params = RawPathParams::from_request_parts(parts, state)
            .await
            .map_err(|error| ApiError::invalid(format!("invalid path: {error}")))?;
        let path = params.iter().find(|(key, _)| *key == "path").map_or("", |(_, path)| path);
        Self::of(user, path)
    }
}

impl FilePath {
    /// Validates a path and makes it absolute.
    pub fn of(user: Name, path: &str) -> Result<Self, ApiError> {
        if path.len() >= MAX_PATH || path.contains('\0') {
            let why =
                format!("a path must be shorter than {MAX_PATH} bytes and must not contain NUL");
            return Err(ApiError::invalid(why));
        }
        Ok(Self { user, path: format!("/{}", path.trim_start_matches('/')) })
    }

    /// Another path of the same user.
    pub fn beside(&self, path: &str) -> Result<Self, ApiError> {
        Self::of(self.user.clone(), path)
    }

    /// The last component; empty for the root directory.
    pub fn name(&self) -> &str {
        self.path.trim_end_matches('/').rsplit('/').next().unwrap_or_default()
    }

    /// The path of the parent directory.
    pub fn above(&self) -> &str {
        self.path.trim_end_matches('/').rsplit_once('/').map_or("", |(above, _)| above)
    }
}

/// What a GET returns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reading {
    /// A file's content, or a page of a directory listing.
    Content { after: String, most: usize },
    /// The entry's metadata.
    Info,
    /// The number and total size of the entries.
    Usage,
    /// A tar archive.
    Packed,
}

/// Parses the query of a GET.
pub fn reading(query: Option<&str>) -> Result<Reading, ApiError> {
    let (mut after, mut most, mut other) = (String::new(), DEFAULT, None);
    for (name, value) in query::parse(query)? {
        let is_on = |reading| Ok::<_, ApiError>(query::switch(&name, &value)?.then_some(reading));
        match name.as_str() {
            "info" => other = is_on(Reading::Info)?,
            "usage" => other = is_on(Reading::Usage)?,
            "pack" => other = is_on(Reading::Packed)?,
            "after" => after = value,
            "most" => most = value.parse().unwrap_or(0),
            _ => return Err(query::unknown(&name, "after, most, info, usage, pack")),
        }
    }
    match (1..=MOST).contains(&most) {
        true => Ok(other.unwrap_or(Reading::Content { after, most })),
        false => Err(query::bad("most", format!("expected 1 to {MOST}"))),
    }
}

/// What a PUT creates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Made {
    /// A file with the body as its content.
    File,
    /// The members of the archive in the body.
    Unpacked,
    Folder,
    /// A symbolic link to this path.
    Link(String),
}

/// Optional metadata for a written entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct WrittenAbout {
    /// If absent, an existing file keeps its permissions.
    pub mode: Option<u32>,
    /// The modification time, in nanoseconds since 1970.
    pub modified: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Writing {
    /// Whether to create missing parent directories.
    pub parents: bool,
    pub what: Made,
    pub about: WrittenAbout,
}

/// Parses the query of a PUT.
pub fn writing(query: Option<&str>) -> Result<Writing, ApiError> {
    let (mut parents, mut what, mut about) = (false, Made::File, WrittenAbout::default());
    for (name, value) in query::parse(query)? {
        match name.as_str() {
            "parents" => parents = query::switch(&name, &value)?,
            "folder" if query::switch(&name, &value)? => what = Made::Folder,
            "unpack" if query::switch(&name, &value)? => what = Made::Unpacked,
            "folder" | "unpack" => {}
            "link" => what = Made::Link(value),
            "mode" => about.mode = Some(mode(&value)?),
            "modified" => {
                let why = "expected a timestamp such as 2026-12-22T05:01:06Z";
                let at = parse_moment(&value).ok_or_else(|| query::bad(&name, why))?;
                about.modified = Some(at);
            }
            _ => {
                return Err(query::unknown(&name, "parents, mode, modified, folder, link, unpack"));
            }
        }
    }
    Ok(Writing { parents, what, about })
}

fn mode(text: &str) -> Result<u32, ApiError> {
    let mode = u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= 0o7777);
    mode.ok_or_else(|| query::bad("mode", "expected octal digits, such as 644"))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Removal {
    pub recursive: bool,
}

/// Parses the query of a DELETE.
pub fn removal(query: Option<&str>) -> Result<Removal, ApiError> {
    let mut recursive = false;
    for (name, value) in query::parse(query)? {
        match name.as_str() {
            "recursive" => recursive = query::switch(&name, &value)?,
            _ => return Err(query::unknown(&name, "recursive")),
        }
    }
    Ok(Removal { recursive })
}

/// The operation of a POST, with its destination path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    Rename(String),
    Copy(String),
}

/// Parses the query of a POST into the operation and whether to create missing parent directories.
pub fn change(query: Option<&str>) -> Result<(Change, bool), ApiError> {
    const ALLOWED: &str = "rename, copy, parents";
    let (mut change, mut parents) = (None, false);
    for (name, value) in query::parse(query)? {
        let new = match name.as_str() {
            "parents" => {
                parents = query::switch(&name, &value)?;
                continue;
            }
            "rename" => Change::Rename(value),
            "copy" => Change::Copy(value),
            _ => return Err(query::unknown(&name, ALLOWED)),
        };
        if change.replace(new).is_some() {
            return Err(query::bad(&name, "only one rename or copy is allowed per request"));
        }
    }
    let change = change.ok_or_else(|| {
        ApiError::invalid(format!(
            "no operation was specified; the query parameters are: {ALLOWED}"
        ))
    })?;
    Ok((change, parents))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_whole_and_below_their_user() {
        let user = || Name::new("alice").unwrap();
        let path = FilePath::of(user(), "a//b/c/").unwrap();
        assert_eq!(path.to_string(), "alice/a//b/c/");
        assert_eq!((path.name(), path.above()), ("c", "/a//b"));
        let first = path.beside("").unwrap();
        assert_eq!((first.path.as_str(), first.name(), first.above()), ("/", "", ""));
        for wrong in ["a\0b", &"x".repeat(MAX_PATH)] {
            assert_eq!(path.beside(wrong).unwrap_err().status(), 400);
        }
    }

    #[test]
    fn queries_are_read_and_what_is_wrong_is_refused() {
        let names = Reading::Content { after: "a b".into(), most: 5 };
        assert_eq!(reading(Some("after=a%20b&most=5")), Ok(names));
        assert_eq!(reading(Some("info")), Ok(Reading::Info));
        let about = WrittenAbout { mode: Some(0o755), modified: Some(1_500_000_000) };
        let query = "mode=755&modified=1970-01-01T00:00:01.5Z&parents";
        assert_eq!(writing(Some(query)), Ok(Writing { parents: true, what: Made::File, about }));
        assert_eq!(writing(Some("link=..%2Fa")).unwrap().what, Made::Link("../a".into()));
        assert_eq!(writing(Some("unpack&folder=0")).unwrap().what, Made::Unpacked);
        assert_eq!(change(Some("copy=/b&parents")), Ok((Change::Copy("/b".into()), true)));
        for query in ["most=0", "most=10001", "limit=1", "info=maybe"] {
            assert_eq!(reading(Some(query)).unwrap_err().status(), 400, "{query}");
        }
        for query in ["mode=888", "mode=17777", "modified=now", "offset=1"] {
            assert_eq!(writing(Some(query)).unwrap_err().status(), 400, "{query}");
        }
        for query in ["", "parents", "rename=a&copy=b", "move=x"] {
            assert_eq!(change(Some(query)).unwrap_err().status(), 400, "{query}");
        }
    }
}
