//! Where a backup is stored.

use std::fmt;
use std::path::{Path, PathBuf};

use crate::exit::{CliError, CliResult};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BackupLocation {
    File(PathBuf),
    /// Standard output or standard input.
    Pipe,
    S3 {
        bucket: String,
        key: String,
    },
}

impl BackupLocation {
    pub fn parse(path: &Path) -> CliResult<Self> {
        let url = path.to_str().and_then(|text| text.split_once("://"));
        match url.filter(|(scheme, _)| scheme.chars().all(|c| c.is_ascii_alphanumeric())) {
            None if path.as_os_str() == "-" => Ok(Self::Pipe),
            None => Ok(Self::File(path.to_owned())),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("s3") => match rest.split_once('/')
            {
                Some((bucket, key))
                    if !bucket.is_empty() && !key.is_empty() && !key.ends_with('/') =>
                {
                    Ok(Self::S3 { bucket: bucket.to_owned(), key: key.to_owned() })
                }
                _ => Err(CliError::usage(format!(
                    "{} does not name an object; use s3://BUCKET/KEY",
                    path.display()
                ))),
            },
            Some((scheme, _)) => Err(CliError::usage(format!(
                "{scheme}:// is not supported; use a file, s3://BUCKET/KEY, or - and a pipe"
            ))),
        }
    }
}

impl fmt::Display for BackupLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(f, "{}", path.display()),
            Self::Pipe => f.write_str("-"),
            Self::S3 { bucket, key } => write!(f, "s3://{bucket}/{key}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_never_taken_for_a_file_name() {
        let parse = |text: &str| BackupLocation::parse(Path::new(text)).ok();
        let object = BackupLocation::S3 { bucket: "b".into(), key: "x/y z".into() };
        assert_eq!(parse("S3://b/x/y z"), Some(object));
        assert_eq!(parse("-"), Some(BackupLocation::Pipe));
        assert_eq!(parse("./s3://b"), Some(BackupLocation::File("./s3://b".into())));
        for bad in ["s3://b", "s3://b/", "s3://b/x/", "s3:///x", "https://b/x"] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }
}
