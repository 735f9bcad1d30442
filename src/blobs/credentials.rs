//! The credentials that sign requests to a bucket. They come from the node's environment, or from a
//! file that is read for every request because temporary credentials expire. They are never fetched
//! over the network.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use faasm_config::{S3Options, text};
use futures_util::future::BoxFuture;
use object_store::aws::{AwsCredential, AwsCredentialProvider};
use object_store::client::CredentialProvider;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::blocking::blocking;
use super::{BlobError, s3};

/// The maximum size of the credentials file, in bytes.
const MAX_FILE_SIZE: u64 = 1 << 20;

pub struct S3Credentials {
    pub(super) provider: AwsCredentialProvider,
    /// Where the credentials come from, for error messages.
    pub(super) from: String,
}

impl S3Credentials {
    /// Loads the credentials from the configured file, or else from the AWS environment variables.
    pub fn load(options: &S3Options, runtime: &Handle) -> Result<Self, BlobError> {
        match &options.keys_file {
            Some(path) => Self::from_file(path, runtime.clone()),
            None => Self::from(|name| std::env::var(name).ok().filter(|value| !value.is_empty())),
        }
    }

    #[cfg(test)]
    pub fn from_static(id: &str, secret: &str) -> Self {
        let credentials = |name: &str| match name {
            "AWS_ACCESS_KEY_ID" => Some(id.to_owned()),
            "AWS_SECRET_ACCESS_KEY" => Some(secret.to_owned()),
            _ => None,
        };
        Self::from(credentials).expect("both variables are set")
    }

    fn from(get: impl Fn(&str) -> Option<String>) -> Result<Self, BlobError> {
        let provider = s3::env_credentials(get).map_err(|name| {
            BlobError::Bucket(format!(
                "{name} is not set in this node's environment; [blobs.s3] requires \
                 AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or a `keys_file`"
            ))
        })?;
        Ok(Self { provider, from: "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY".to_owned() })
    }

    fn from_file(path: &Path, runtime: Handle) -> Result<Self, BlobError> {
        let last_valid = Mutex::new(Arc::new(read(path)?));
        let file = S3CredentialsFile { path: path.to_owned(), last_valid, runtime };
        Ok(Self { provider: Arc::new(file), from: path.display().to_string() })
    }
}

/// A credentials file that other programs may rewrite at any time.
#[derive(Debug)]
struct S3CredentialsFile {
    path: PathBuf,
    /// The last valid content, which is used while the file is only partly written.
    last_valid: Mutex<Arc<AwsCredential>>,
    runtime: Handle,
}

impl CredentialProvider for S3CredentialsFile {
    type Credential = AwsCredential;

    fn get_credential<'a, 'b>(&'a self) -> BoxFuture<'b, object_store::Result<Arc<AwsCredential>>>
    where
        'a: 'b,
        Self: 'b,
    {
        Box::pin(async move {
            let path = self.path.clone();
            match blocking(&self.runtime, move || read(&path)).await {
                Ok(credentials) => *self.last_valid.lock() = Arc::new(credentials),
                Err(error) => {
                    tracing::warn!(%error, "failed to reload the S3 credentials; using the old ones")
                }
            }
            Ok(self.last_valid.lock().clone())
        })
    }
}

fn read(path: &Path) -> Result<AwsCredential, BlobError> {
    let failed = |reason: &str| {
        let path = path.display();
        BlobError::Bucket(format!("failed to read {path} (blobs.s3.keys_file): {reason}"))
    };
    let text = text::read(path, MAX_FILE_SIZE).map_err(|error| failed(&error.to_string()))?;
    parse(&text).map_err(|missing| {
        failed(&format!(
            "{missing} is missing; set it in the [default] section, or before any section"
        ))
    })
}

/// Parses a file in the format of `~/.aws/credentials`. The error is the name of a missing key.
fn parse(text: &str) -> Result<AwsCredential, &'static str> {
    let (mut in_default_profile, mut found) = (true, [None, None, None]);
    let names = ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"];
    for line in text.lines().map(text::strip_comment) {
        if line.starts_with('[') {
            in_default_profile = line.trim_matches(['[', ']', ' ']).eq_ignore_ascii_case("default");
        } else if let Some((name, value)) = line.split_once('=').filter(|_| in_default_profile) {
            let name = name.trim_start_matches("export ").trim().to_ascii_lowercase();
            let at = names.iter().position(|known| *known == name);
            if let Some(slot) = at.and_then(|at| found.get_mut(at)) {
                // Credentials contain no spaces, so anything after the first word is a comment.
                let word =
                    value.split_whitespace().next().unwrap_or_default().trim_matches(['"', '\'']);
                *slot = Some(word.to_owned()).filter(|word| !word.is_empty());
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
        assert!(S3Credentials::from(all).is_ok());
        for missing in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"] {
            let Err(error) = S3Credentials::from(|name| all(name).filter(|_| name != missing))
            else {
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
        let credentials = read(file.path()).unwrap();
        assert_eq!((&*credentials.key_id, &*credentials.secret_key), ("id", "s"));
    }

    #[tokio::test]
    async fn temporary_keys_in_a_file_are_read_again() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("credentials");
        let options = S3Options { keys_file: Some(path.clone()), ..S3Options::default() };
        let write = |token: &str| {
            let other = "[other]\naws_access_key_id = no\n";
            let credentials =
                format!("aws_access_key_id = id\nAWS_SECRET_ACCESS_KEY=se=cret\n{token}\n");
            std::fs::write(&path, format!("# ours\n[default]\n{credentials}{other}")).unwrap();
        };
        let Err(error) = S3Credentials::load(&options, &Handle::current()) else {
            panic!("there is no file")
        };
        assert!(error.to_string().contains("blobs.s3.keys_file"), "{error}");
        write("aws_session_token = one");
        let credentials = S3Credentials::load(&options, &Handle::current()).unwrap();
        for (token, now) in [("aws_session_token = two", Some("two")), ("", None)] {
            write(token);
            let found = credentials.provider.get_credential().await.unwrap();
            assert_eq!((&*found.key_id, &*found.secret_key), ("id", "se=cret"));
            assert_eq!(found.token.as_deref(), now);
        }
        std::fs::write(&path, "[default]\naws_access_key_id = half").unwrap();
        let found = credentials.provider.get_credential().await.unwrap();
        assert_eq!(&*found.key_id, "id", "it is being written");
    }
}
