//! `faasm restore`.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, IsTerminal, Read, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use faasm_api::backup::RestoredView;
use faasm_backup::format::BackupKey;
use serde::Serialize;

use super::key_file;
use super::location::BackupLocation;
use super::s3::S3Download;
use super::verify::{BackupProgress, BackupVerifier, VerifiedBackup};
use crate::client::ClusterClient;
use crate::exit::{CliError, CliResult, ExitCodes, file_error};
use crate::{GlobalArgs, out};

const READ_BYTES: usize = 256 << 10;
/// The pauses between the attempts of a restore, in seconds. With the node's own timeouts, they
/// outlast an outage of several minutes.
const RETRY_DELAYS: [u64; 8] = [1, 1, 2, 5, 10, 30, 30, 30];
/// The errors of a cluster that is temporarily unavailable or slow.
const TRANSIENT_CODES: [&str; 3] = ["FAASM_EUNAVAILABLE", "FAASM_ETIMEDOUT", "FAASM_EAGAIN"];

#[derive(Debug, Args)]
#[command(after_help = "\
The cluster must be empty, and may have any size and any addresses. The whole backup is verified
before anything changes. If a restore is interrupted, run it again. Requires the admin role.

The tokens of the backed-up cluster work again, and the new cluster's admin token stays valid.
Schedules and queued calls start as soon as they are restored, so stop the old cluster first.

A backup from S3 or stdin is first copied to a temporary file in TMPDIR.

Examples:
  faasm restore nightly.backup --verify
  faasm restore nightly.backup --data-dir /srv/new-cluster
  faasm restore s3://backups/faasm/nightly.backup --key-file /etc/faasm/backup.key")]
pub struct RestoreArgs {
    /// The backup: a file, s3://BUCKET/KEY, or - for stdin.
    #[arg(required_unless_present = "abandon")]
    file: Option<PathBuf>,
    /// Only check the backup and the key, and show the contents; needs no cluster.
    #[arg(long)]
    verify: bool,
    /// File with the key that the backup was made with [default: FAASM_BACKUP_KEY_FILE, or
    /// ~/.config/faasm/backup.key].
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Omit secrets and function snapshots, if the key is lost.
    #[arg(long, conflicts_with = "key_file")]
    without_secrets: bool,
    /// Give up an interrupted restore and keep what it has restored, so that backups work again.
    #[arg(long, conflicts_with_all = ["file", "verify", "key_file", "without_secrets"])]
    abandon: bool,
}

#[derive(Serialize)]
struct RestoreReport<'a> {
    #[serde(flatten)]
    backup: &'a VerifiedBackup,
    #[serde(flatten)]
    restored: &'a RestoredView,
}

pub fn run(globals: &GlobalArgs, args: &RestoreArgs) -> CliResult<()> {
    let Some(file) = args.file.as_ref().filter(|_| !args.abandon) else {
        let abandoned = ClusterClient::find(globals)?.abandon_restore()?;
        let text = format!("Abandoned the restore of backup {}", abandoned.deleted);
        return out::report(globals, &abandoned, text);
    };
    let location = BackupLocation::parse(file)?;
    let key_path = key_file::path(args.key_file.as_deref());
    let key = if args.without_secrets { None } else { key_file::read(&key_path)? };
    let client = (!args.verify).then(|| ClusterClient::find(globals)).transpose()?;
    // An unreachable cluster or a bad token is reported before a long verification.
    client.as_ref().map(ClusterClient::restore_status).transpose()?;
    let (backup, file) = verify(&location, key.clone(), !args.verify)?;
    if backup.lacks_key && !args.without_secrets {
        return Err(missing_key(&backup, &key_path, key.as_ref()));
    }
    let Some((client, file)) = client.zip(file) else {
        backup.warn_of_missing();
        return out::report(
            globals,
            &backup,
            format!("{location} is intact\n{}", backup.describe()),
        );
    };
    let key = key.filter(|key| key.id() == backup.header.key_id);
    let restored = send_with_retries(&client, &backup, &file, key.as_ref())?;
    for warning in &restored.warnings {
        out::note(format_args!("faasm: warning: {warning}"));
    }
    let verb = if restored.resumed { "Completed the interrupted restore of" } else { "Restored" };
    let mut text = format!("{verb} {location}\n{}", backup.describe());
    if backup.contents.users > 1 {
        text.push_str(
            "\nRequests need a token: one of the old cluster, or this cluster's admin token.",
        );
    }
    out::report(globals, &RestoreReport { backup: &backup, restored: &restored }, text)
}

/// A broken connection is not retried: another restore may have taken over, or an operator may have
/// abandoned this one.
fn send_with_retries(
    client: &ClusterClient,
    backup: &VerifiedBackup,
    file: &File,
    key: Option<&BackupKey>,
) -> CliResult<RestoredView> {
    let (id, mut delays, mut has_sent) = (&backup.header.id, RETRY_DELAYS.into_iter(), false);
    loop {
        let error = match client.restore_status() {
            // The last write of the previous attempt timed out, but took effect.
            Ok(status) if has_sent && status.complete && status.backup.as_ref() == Some(id) => {
                return Ok(RestoredView { resumed: true, warnings: status.warnings });
            }
            Ok(status) => {
                if let Some(obstacle) = status.obstacle(id, key.is_some()) {
                    return Err(CliError::new(ExitCodes::Rejected, obstacle));
                }
                has_sent = true;
                let progress = BackupProgress::new("restoring", backup.bytes);
                let mut body =
                    FileRanges { file, ranges: backup.restore_ranges().into(), progress };
                match client.restore(&mut body, key) {
                    Ok(restored) => return Ok(restored),
                    Err(error) => error,
                }
            }
            Err(error) => error,
        };
        let is_transient =
            error.response.as_ref().is_some_and(|it| TRANSIENT_CODES.contains(&it.code.as_str()));
        let Some(delay) = delays.next().filter(|_| is_transient) else {
            return Err(if has_sent { explain_failure(client, backup, error) } else { error });
        };
        out::note(format_args!("faasm: warning: {error}; retrying"));
        std::thread::sleep(Duration::from_secs(delay));
    }
}

/// Reads the whole backup. With `keep`, also returns a file from which it can be read again.
fn verify(
    location: &BackupLocation,
    key: Option<BackupKey>,
    keep: bool,
) -> CliResult<(VerifiedBackup, Option<File>)> {
    let failed = |error: &dyn std::fmt::Display| CliError::local(format!("{location}: {error}"));
    let (mut input, size, original): (Box<dyn Read>, _, _) = match location {
        BackupLocation::File(path) => {
            let file = File::open(path).map_err(file_error(path))?;
            let metadata = file.metadata().map_err(file_error(path))?;
            let original = metadata.is_file().then(|| file.try_clone()).transpose();
            (Box::new(file), metadata.len(), original.map_err(file_error(path))?)
        }
        BackupLocation::Pipe if io::stdin().is_terminal() => {
            return Err(CliError::usage("a backup is binary; redirect stdin, or name a file"));
        }
        BackupLocation::Pipe => (Box::new(io::stdin()), 0, None),
        BackupLocation::S3 { bucket, key } => {
            let download = S3Download::begin(bucket, key)?;
            let size = download.size;
            (Box::new(download), size, None)
        }
    };
    let no_copy = |error: io::Error| {
        let directory = std::env::temp_dir();
        CliError::local(format!(
            "failed to copy the backup to {}: {error}; set TMPDIR to a directory with enough space",
            directory.display()
        ))
    };
    let mut copy =
        (keep && original.is_none()).then(tempfile::tempfile).transpose().map_err(no_copy)?;
    let mut verifier = BackupVerifier::new(key, BackupProgress::new("verifying", size));
    let mut buffer = vec![0; READ_BYTES];
    loop {
        let bytes = match input.read(&mut buffer) {
            Ok(0) => {
                return Ok((verifier.finish().map_err(|error| failed(&error))?, original.or(copy)));
            }
            Ok(count) => &buffer[..count],
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(failed(&error)),
        };
        verifier.push(bytes).map_err(|error| failed(&error))?;
        if let Some(copy) = &mut copy {
            copy.write_all(bytes).map_err(no_copy)?;
        }
    }
}

fn missing_key(backup: &VerifiedBackup, path: &Path, found: Option<&BackupKey>) -> CliError {
    let problem = found.map_or("does not exist".to_owned(), |key| format!("has key {}", key.id()));
    CliError::local(format!(
        "the backup is intact, but its secrets are encrypted with key {}, and {} {problem}; name the \
         right key with --key-file FILE, or omit the secrets with --without-secrets",
        backup.header.key_id,
        path.display()
    ))
}

/// A node that fails while the backup is still being sent closes the connection, so its error has
/// to be fetched.
fn explain_failure(client: &ClusterClient, backup: &VerifiedBackup, error: CliError) -> CliError {
    let status = client.restore_status().ok();
    let status = status.filter(|status| status.backup.as_ref() == Some(&backup.header.id));
    let recorded = status.and_then(|status| status.error).filter(|_| error.response.is_none());
    let exit = if recorded.is_some() { ExitCodes::Rejected } else { error.exit };
    let message = format!(
        "the restore did not complete: {}\nfaasm: the cluster may have a part of the backup; fix the \
         cause, and run the same command again to continue",
        recorded.unwrap_or(error.message)
    );
    CliError { exit, message, ..error }
}

/// Reads ranges of a file, one after the other.
struct FileRanges<'a> {
    file: &'a File,
    ranges: VecDeque<Range<u64>>,
    progress: BackupProgress,
}

impl Read for FileRanges<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.ranges.pop_front_if(|range| range.is_empty()).is_some() {}
        let Some(range) = self.ranges.front_mut() else { return Ok(0) };
        let count = (range.end - range.start).min(into.len() as u64) as usize;
        self.file.read_exact_at(&mut into[..count], range.start)?;
        range.start += count as u64;
        self.progress.advance(count);
        Ok(count)
    }
}
