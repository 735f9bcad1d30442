//! `faasm backup`.

use std::path::{Path, PathBuf};

use clap::Args;
use serde::Serialize;

use super::download::download;
use super::location::BackupLocation;
use super::output::BackupSink;
use super::verify::VerifiedBackup;
use super::{key_file, s3_parts};
use crate::client::ClusterClient;
use crate::exit::{CliError, CliResult, ExitCodes, file_error};
use crate::{GlobalArgs, out};

#[derive(Debug, Args)]
#[command(after_help = "\
A backup has the users, secrets, functions with their versions, values, files, actors, schedules and
durable calls. The cluster keeps running, and each value, actor and user's file tree is of one instant.
FILE is replaced only by a complete, verified backup. If the node that serves the backup fails, the
backup starts again on another of the cluster's addresses. Requires the admin role.

If some data is damaged or on no reachable node, the command writes the rest, names what is missing,
and exits with 119. If FILE exists, it is kept, and such a backup is named FILE.incomplete-ID.

Secrets are encrypted with the backup key, which the first backup creates. Keep a copy of it.

S3 uses AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_SESSION_TOKEN, AWS_REGION and AWS_ENDPOINT_URL.

Examples:
  faasm backup nightly.backup
  faasm backup s3://backups/faasm/nightly.backup --key-file /etc/faasm/backup.key
  faasm backup - | zstd -o nightly.backup.zst")]
pub struct BackupArgs {
    /// Where to write the backup: a file, s3://BUCKET/KEY, or - for stdout.
    file: PathBuf,
    /// File with the key that encrypts secrets; created if it does not exist [default:
    /// FAASM_BACKUP_KEY_FILE, or ~/.config/faasm/backup.key].
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Size of the parts of an upload to S3, of which there can be 10,000 [default: 8MiB, or more
    /// for a large cluster].
    #[arg(long, value_name = "SIZE", value_parser = s3_parts::parse)]
    part_size: Option<u64>,
}

#[derive(Serialize)]
struct BackupReport<'a> {
    #[serde(flatten)]
    backup: &'a VerifiedBackup,
    /// Where the backup was written.
    location: String,
}

pub fn run(globals: &GlobalArgs, args: &BackupArgs) -> CliResult<()> {
    let is_stdout = args.file == Path::new("/dev/stdout");
    let location =
        if is_stdout { BackupLocation::Pipe } else { BackupLocation::parse(&args.file)? };
    let mut client = ClusterClient::find(globals)?;
    if client.address_count() == 1 {
        client = client.with_all_nodes();
    }
    let part_size = |client: &ClusterClient| {
        args.part_size.unwrap_or_else(|| s3_parts::size_for_cluster(client))
    };
    let mut output = BackupSink::create(&location, || part_size(&client))?;
    let key_path = key_file::path(args.key_file.as_deref());
    let key = key_file::read_or_create(&key_path)?;
    if args
        .file
        .canonicalize()
        .is_ok_and(|file| key_path.canonicalize().is_ok_and(|key| key == file))
    {
        return Err(CliError::usage("the backup would replace its own key; name another file"));
    }
    key_file::warn_if_stored_with_node(&key_path, globals);
    let backup = download(&mut client, &key, &mut output)?;
    let (backup, sibling) = match (output, &location) {
        (BackupSink::File(output, path), _) if !backup.missing.is_empty() => {
            let sibling = output.commit_without_replacing(&incomplete_suffix());
            (backup, sibling.map_err(file_error(&path))?.map(BackupLocation::File))
        }
        (BackupSink::S3(upload), BackupLocation::S3 { bucket, key: name })
            if !backup.missing.is_empty() && upload.may_replace_object() =>
        {
            // An upload cannot change its key, and its parts cannot be read.
            drop(upload);
            let name = format!("{name}{}", incomplete_suffix());
            let sibling = BackupLocation::S3 { bucket: bucket.clone(), key: name };
            out::note(format_args!(
                "faasm: warning: an incomplete backup must not replace {location}; starting again"
            ));
            let mut output = BackupSink::create(&sibling, || part_size(&client))?;
            let backup = download(&mut client, &key, &mut output)?;
            output.commit()?;
            (backup, Some(sibling))
        }
        (output, _) => {
            output.commit()?;
            (backup, None)
        }
    };
    backup.warn_of_missing();
    if backup.contents.actors > 1 && !backup.contents.has_actor_cut {
        out::note(format_args!(
            "faasm: warning: the actors are of different instants, so a restore may lose or repeat \
             messages between them; run `faasm upgrade finalize` to get consistent backups"
        ));
    }
    if backup.missing.is_empty()
        && sibling.is_none()
        && let Err(error) = client.report_backup_stored()
    {
        out::note(format_args!(
            "faasm: warning: the backup is complete, but its metric was not updated: {error}"
        ));
    }
    let (description, id) = (backup.describe(), &backup.header.key_id);
    let text = format!("{description}\n  key {id} in {}", key_path.display());
    let written = sibling.as_ref().unwrap_or(&location);
    let report = BackupReport { backup: &backup, location: written.to_string() };
    match written {
        BackupLocation::Pipe if globals.json => out::note(serde_json::json!(report)),
        BackupLocation::Pipe => out::note(format_args!("Backed up to stdout\n{text}")),
        _ => out::report(globals, &report, format!("Backed up to {written}\n{text}"))?,
    }
    let problem = match backup.missing.is_empty() {
        true if sibling.is_none() => return Ok(()),
        true => "some data was unavailable at first, but the second attempt has all of it",
        false => {
            "the backup can be restored, but lacks what is listed above; if nodes are down or \
             unreachable, they may have it, so start them and back up again; otherwise replace or \
             delete those items"
        }
    };
    let message = match &sibling {
        Some(sibling) => {
            format!("{problem}\nfaasm: {location} is unchanged; this backup is {sibling}")
        }
        None => problem.to_owned(),
    };
    Err(CliError::new(ExitCodes::Incomplete, message))
}

/// Unique, because an earlier incomplete backup may have what this one lacks.
fn incomplete_suffix() -> String {
    format!(".incomplete-{:016x}", rand::random::<u64>())
}
