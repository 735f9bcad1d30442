//! Sets up an S3 client, for the blob store and for backups.

use std::sync::Arc;

use faasm_config::S3Options;
use object_store::aws::{AmazonS3Builder, AwsCredential, AwsCredentialProvider};
use object_store::client::StaticCredentialProvider;

/// Error messages from the service are truncated to this many characters.
const MAX_ERROR_CHARS: usize = 600;

/// Reads the credentials from the AWS environment variables. The error names a missing one.
pub fn env_credentials(
    variable: impl Fn(&str) -> Option<String>,
) -> Result<AwsCredentialProvider, &'static str> {
    let require = |name| variable(name).ok_or(name);
    let (key_id, secret_key) = (require("AWS_ACCESS_KEY_ID")?, require("AWS_SECRET_ACCESS_KEY")?);
    let credentials = AwsCredential { key_id, secret_key, token: variable("AWS_SESSION_TOKEN") };
    Ok(Arc::new(StaticCredentialProvider::new(credentials)))
}

/// Selects the bucket, the region and the endpoint. The caller adds its HTTP options and retries.
pub fn builder(options: &S3Options, credentials: AwsCredentialProvider) -> AmazonS3Builder {
    // The client uses the default provider of the process, which may be installed already.
    let _ = faasm_util::tls::crypto_provider().install_default();
    let builder = AmazonS3Builder::new()
        .with_bucket_name(&options.bucket)
        .with_region(&options.region)
        // Without explicit credentials, the client would query the instance metadata service.
        .with_credentials(credentials);
    match &options.endpoint {
        Some(endpoint) => builder.with_endpoint(endpoint),
        None => builder,
    }
}

/// Reduces an error message to one line of bounded length.
pub fn to_single_line(text: &str) -> String {
    let words: Vec<&str> = text.split_whitespace().collect();
    words.join(" ").chars().take(MAX_ERROR_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_errors_become_one_bounded_line() {
        assert_eq!(to_single_line("a\n  b\tc"), "a b c");
        assert_eq!(to_single_line(&"ä".repeat(5000)).chars().count(), MAX_ERROR_CHARS);
    }
}
