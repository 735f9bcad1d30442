//! The credentials that sign requests to a bucket. They come from the node's environment, or from a
//! file that is read for every request because temporary credentials expire. They are never fetched
//! over the network.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use object_store::aws::{AwsCredential, AwsCredentialProvider};
use object_store::client::{CredentialProvider, StaticCredentialProvider};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::BlobError;
use super::blocking::blocking;
use crate::config::{S3Options, text};

/// The maximum size of the credentials file, in bytes.
const MAX_FILE: u64 = 1 << 20;

pub struct Keys {
    pub(super) provider: AwsCredentialProvider,
    /// Where the credentials come from, for error messages.
    pub(super) from: String,
}

impl Keys {
    /// Loads the credentials from the configured file, or else from the standard AWS environment
    /// variables.
    pub fn find(options: &S3Options, runtime: &Handle) -> Result<Self, BlobError> {
        match &options.keys_file {
            Some(path) => Self::in_file(path, runtime.clone()),
            None => Self::from(|name| std::env::var(name).ok().filter(|value| !value.is_empty())),
        }
    }

    #[cfg(test)]
    pub fn of(id: &str, secret: &str) -> Self {
        let keys = |name: &str| match name {
            "AWS_ACCESS_KEY_ID" => Some(id.to_owned()),
            "AWS_SECRET_ACCESS_KEY" => Some(secret.to_owned()),
            _ => None,
        };
        Self::from(keys).expect("both variables are set")
    }

    fn from(get: impl Fn(&str) -> Option<String>) -> Result<Self, BlobError> {
        let need = |name| {
            get(name).ok_or_else(|| {
                let why = "is not set in this node's environment; [blobs.s3] requires \
                     AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or a `keys_file`";
                BlobError::Bucket(format!("{name} {why}"))
            })
        };
        let (key_id, secret_key) = (need("AWS_ACCESS_KEY_ID")?, need("AWS_SECRET_ACCESS_KEY")?);
        let keys = AwsCredential { key_id, secret_key, token: get("AWS_SESSION_TOKEN") };
        let from = "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY".to_owned();
        Ok(Self { provider: Arc::new(StaticCredentialProvider::new(keys)), from })
    }

    fn in_file(path: &Path, runtime: Handle) -> Result<Self, BlobError> {
        let keys = read(path).map_err(BlobError::Bucket)?;
        let file = KeyFile { path: path.to_owned(), last: Mutex::new(Arc::new(keys)), runtime };
        Ok(Self { provider: Arc::new(file), from: path.display().to_string() })
    }
}

/// A credentials file that other programs may rewrite at any time.
#[derive(Debug)]
struct KeyFile {
    path: PathBuf,
    /// The last valid content, which is used while the file is only partly written.
    last: Mutex<Arc<AwsCredential>>,
    runtime: Handle,
}

impl CredentialProvider for KeyFile {
    type Credential = AwsCredential;

    fn get_credential<'a, 'b>(&'a self) -> BoxFuture<'b, object_store::Result<Arc<AwsCredential>>>
    where
        'a: 'b,
        Self: 'b,
    {
        Box::pin(async move {
            let path = self.path.clone();
            match blocking(&self.runtime, move || read(&path).map_err(BlobError::Bucket)).await {
                Ok(keys) => *self.last.lock() = Arc::new(keys),
                Err(error) => {
                    tracing::warn!(%error, "failed to reload the S3 credentials; using the old ones")
                }
            }
            Ok(self.last.lock().clone())
        })
    }
}

fn read(path: &Path) -> Result<AwsCredential, String> {
    let failed =
        |why: &str| format!("failed to read {} (blobs.s3.keys_file): {why}", path.display());
    let text = text::read(path, MAX_FILE).map_err(|error| failed(&error.to_string()))?;
    parse(&text).map_err(|missing| {
        failed(&format!(
            "{missing} is missing; set it in the [default] section, or before any section"
        ))
    })
}

/// Parses a file in the format of `~/.aws/credentials`. The error is the name of a missing key.
fn parse(text: &str) -> Result<AwsCredential, &'static str> {
    let (mut ours, mut found) = (true, [None, None, None]);
    let names = ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"];
    for line in text.lines().map(text::uncommented) {
        if line.starts_with('[') {
            ours = line.trim_matches(['[', ']', ' ']).eq_ignore_ascii_case("default");
        } else if let Some((name, value)) = line.split_once('=').filter(|_| ours) {
            let name = name.trim_start_matches("export ").trim().to_ascii_lowercase();
            let at = names.iter().position(|known| *known == name);
            if let Some(place) = at.and_then(|at| found.get_mut(at)) {
                // Credentials contain no spaces, so anything after the first word is a comment.
                let word =
                    value.split_whitespace().next().unwrap_or_default().trim_matches(['"', '\'']);
                *place = Some(word.to_owned()).filter(|word| !word.is_empty());
            }
        }
    }
    let [id, secret, token] = found;
    let (key_id, secret_key) = (id.ok_or(names[0])?, secret.ok_or(names[1])?);
    Ok(AwsCredential { key_id, secret_key, token })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_come_from_the_environment_and_a_missing_one_is_named() {
        let all = |name: &str| Some(format!("the {name}"));
        assert!(Keys::from(all).is_ok());
        for missing in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"] {
            let Err(error) = Keys::from(|name| all(name).filter(|_| name != missing)) else {
                panic!("{missing} is not needed");
            };
            // The message starts with the cause, not with the prefix of an I/O error.
            assert!(error.to_string().starts_with(missing), "{error}");
        }
    }

    #[test]
    fn a_file_from_windows_with_comments_has_the_same_keys() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = "\u{feff}[Default] # ours\r\naws_access_key_id = id ; new\r\nexport AWS_SECRET_ACCESS_KEY='s'";
        std::fs::write(file.path(), text).unwrap();
        let keys = read(file.path()).unwrap();
        assert_eq!((&*keys.key_id, &*keys.secret_key), ("id", "s"));
    }

    #[tokio::test]
    async fn temporary_keys_in_a_file_are_read_again() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("credentials");
        let options = S3Options { keys_file: Some(path.clone()), ..S3Options::default() };
        let write = |token: &str| {
            let other = "[other]\naws_access_key_id = no\n";
            let keys = format!("aws_access_key_id = id\nAWS_SECRET_ACCESS_KEY=se=cret\n{token}\n");
            std::fs::write(&path, format!("# ours\n[default]\n{keys}{other}")).unwrap();
        };
        let Err(error) = Keys::find(&options, &Handle::current()) else {
            panic!("there is no file")
        };
        assert!(error.to_string().contains("blobs.s3.keys_file"), "{error}");
        write("aws_session_token = one");
        let keys = Keys::find(&options, &Handle::current()).unwrap();
        for (token, now) in [("aws_session_token = two", Some("two")), ("", None)] {
            write(token);
            let found = keys.provider.get_credential().await.unwrap();
            assert_eq!((&*found.key_id, &*found.secret_key), ("id", "se=cret"));
            assert_eq!(found.token.as_deref(), now);
        }
        std::fs::write(&path, "[default]\naws_access_key_id = half").unwrap();
        let found = keys.provider.get_credential().await.unwrap();
        assert_eq!(&*found.key_id, "id", "it is being written");
    }
}
