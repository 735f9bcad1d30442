//! `faasm files`: manages a user's files, which the user's functions see as their file system.

mod get;
mod local;
mod put;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use faasm_api::files::{FileView, FilesView, UsageView};
use faasm_terminal::hint;
use faasm_util::plural::{counted, counted_as};

use crate::client::transfer::save;
use crate::client::{ClusterClient, FileName};
use crate::exit::{CliError, CliResult};
use crate::function::request::has_code;
use crate::out::table::{TextTable, size};
use crate::{GlobalArgs, out};

/// Arguments of `faasm files`.
#[derive(Debug, Args)]
#[command(after_help = "\
Paths have the form USER/PATH. Functions of that user see the file as /PATH.

Examples:
  faasm files put data alice/data
  faasm files ls alice/data
  faasm files cat alice/data/readme.txt
  faasm files get -r alice/results")]
pub struct FilesArgs {
    #[command(subcommand)]
    command: FilesCliCommand,
}

#[derive(Debug, Subcommand)]
enum FilesCliCommand {
    /// List the contents of a directory.
    #[command(after_help = "\
Examples:
  faasm files ls alice
  faasm files ls alice/data")]
    Ls {
        /// Directory to list.
        #[arg(value_name = "USER[/PATH]")]
        path: FileName,
    },
    /// Download files, preserving their modes and modification times.
    #[command(after_help = "\
Examples:
  faasm files get alice/model.bin
  faasm files get alice/model.bin /tmp/new.bin
  faasm files get -r alice/results here")]
    Get {
        /// File or directory to download.
        #[arg(value_name = "USER/PATH")]
        path: FileName,
        /// Local destination, or - for stdout [default: the same name in the working directory]. A
        /// file is placed inside TO if that is a directory; a directory only if TO ends with a
        /// slash.
        #[arg(value_name = "TO")]
        to: Option<PathBuf>,
        /// Download a directory and its contents. Other files at the destination are kept.
        #[arg(short, long)]
        recursive: bool,
    },
    /// Upload files and directories, preserving modes, modification times and symbolic links.
    #[command(after_help = "\
The last argument is the destination; missing directories are created. A directory is uploaded as
the destination, or into it if the destination ends with a slash. A file is also uploaded into the
destination if that is an existing directory. Other files at the destination are kept.

Examples:
  faasm files put model.bin alice/models/new.bin
  faasm files put a.txt b.txt alice/texts/
  faasm files put data alice/data
  faasm files put - alice/notes")]
    Put {
        /// Local files and directories (- for stdin), followed by the destination.
        #[arg(value_names = ["PATH", "USER/PATH"], num_args = 2.., required = true)]
        paths: Vec<String>,
    },
    /// Remove files.
    #[command(after_help = "\
Examples:
  faasm files rm alice/a.txt alice/b.txt
  faasm files rm -r alice/results")]
    Rm {
        /// Files to remove.
        #[arg(value_name = "USER/PATH", required = true)]
        paths: Vec<FileName>,
        /// Remove directories and their contents.
        #[arg(short, long)]
        recursive: bool,
        /// Ignore files that do not exist.
        #[arg(short, long)]
        force: bool,
    },
    /// Move or rename a user's files and directories.
    #[command(after_help = "\
Examples:
  faasm files mv alice/new.bin alice/model.bin
  faasm files mv alice/a.txt alice/b.txt alice/texts/")]
    Mv {
        /// Sources, followed by the destination.
        #[arg(value_name = "USER/PATH", num_args = 2.., required = true)]
        paths: Vec<FileName>,
    },
    /// Copy a user's files.
    #[command(after_help = "\
Examples:
  faasm files cp alice/model.bin alice/before.bin
  faasm files cp -r alice/results alice/kept")]
    Cp {
        /// Sources, followed by the destination.
        #[arg(value_name = "USER/PATH", num_args = 2.., required = true)]
        paths: Vec<FileName>,
        /// Copy directories and their contents.
        #[arg(short, long)]
        recursive: bool,
    },
    /// Show the metadata of a file.
    #[command(after_help = "\
Example:
  faasm files stat alice/model.bin")]
    Stat {
        /// File or directory to inspect.
        #[arg(value_name = "USER/PATH")]
        path: FileName,
    },
    /// Show the total size of a directory.
    #[command(after_help = "\
Example:
  faasm files du alice")]
    Du {
        /// Directory to measure.
        #[arg(value_name = "USER[/PATH]")]
        path: FileName,
    },
    /// Create directories.
    #[command(after_help = "\
Example:
  faasm files mkdir -p alice/results/today")]
    Mkdir {
        /// Directories to create.
        #[arg(value_name = "USER/PATH", required = true)]
        paths: Vec<FileName>,
        /// Create missing parent directories, and ignore directories that already exist.
        #[arg(short, long)]
        parents: bool,
    },
    /// Print files.
    #[command(after_help = "\
Example:
  faasm files cat alice/notes")]
    Cat {
        /// Files to print.
        #[arg(value_name = "USER/PATH", required = true)]
        paths: Vec<FileName>,
    },
}

pub fn run(globals: &GlobalArgs, args: FilesArgs) -> CliResult<()> {
    let client = ClusterClient::find(globals)?;
    match args.command {
        FilesCliCommand::Ls { path } => list(globals, &client, &path),
        FilesCliCommand::Get { path, to, recursive } => {
            get::get(&client, &path, to.as_deref(), recursive)
        }
        FilesCliCommand::Put { paths } => {
            let sent = put::put(&client, &paths)?;
            let to = paths.last().map_or("", String::as_str);
            let text =
                format!("Uploaded {} ({}) to {to}", counted(sent.files, "file"), size(sent.bytes));
            out::report(globals, &sent, text)
        }
        FilesCliCommand::Rm { paths, recursive, force } => {
            let is_ignored = |error: &CliError| force && has_code(error, "FAASM_ENOENT");
            for path in paths {
                match client.delete_file(&path, recursive) {
                    Err(error) if is_ignored(&error) => {}
                    removed => drop(removed?),
                }
            }
            Ok(())
        }
        FilesCliCommand::Mv { paths } => move_or_copy(&client, &paths, ClusterClient::rename_file),
        FilesCliCommand::Cp { paths, recursive } => {
            let from = paths.split_last().map_or(&[][..], |(_, from)| from);
            for path in from.iter().filter(|_| !recursive) {
                if client.file_info(path)?.is_directory() {
                    return Err(is_a_directory_error(path));
                }
            }
            move_or_copy(&client, &paths, ClusterClient::copy_file)
        }
        FilesCliCommand::Stat { path } => {
            let metadata = client.file_info(&path)?;
            let mut table = TextTable::without_headings();
            table.row(&[&"path", &path]);
            table.row(&[&"kind", &metadata.kind]);
            table.row(&[&"size", &format!("{} ({})", metadata.size, size(metadata.size))]);
            table.row(&[&"mode", &metadata.mode]);
            table.row(&[&"modified", &metadata.modified]);
            for (name, value) in [("target", &metadata.target), ("version", &metadata.etag)] {
                if let Some(value) = value {
                    table.row(&[&name, &value.trim_matches('"')]);
                }
            }
            out::report(globals, &metadata, table)
        }
        FilesCliCommand::Du { path } => {
            let usage = client.file_usage(&path)?;
            let UsageView { bytes, files, directories, links } = usage;
            let text = format!(
                "{} in {}, {} and {}",
                size(bytes),
                counted(files, "file"),
                counted_as(directories, "directory", "directories"),
                counted(links, "link")
            );
            out::report(globals, &usage, text)
        }
        FilesCliCommand::Mkdir { paths, parents } => {
            paths.iter().try_for_each(|path| client.create_directory(path, parents).map(drop))
        }
        FilesCliCommand::Cat { paths } => {
            paths.iter().try_for_each(|path| print_file(&client, path))
        }
    }
}

fn is_a_directory_error(path: &FileName) -> CliError {
    CliError::usage(format!("{path} is a directory; use -r to include its contents"))
}

/// Whether the path is a directory or a symbolic link to one.
fn is_remote_directory(client: &ClusterClient, path: &FileName) -> CliResult<bool> {
    match client.file_info(&path.as_directory()) {
        Ok(metadata) => Ok(metadata.is_directory()),
        Err(error) if has_code(&error, "FAASM_ENOENT") => Ok(false),
        Err(error) if has_code(&error, "FAASM_EEXIST") => Ok(false),
        Err(error) => Err(error),
    }
}

/// Applies a move or copy to each source. The last path is the destination, or the directory to
/// place the sources in.
fn move_or_copy(
    client: &ClusterClient,
    paths: &[FileName],
    operation: impl Fn(&ClusterClient, &FileName, &str) -> CliResult<FileView>,
) -> CliResult<()> {
    let Some((to, from)) = paths.split_last() else { return Ok(()) };
    let into = to.is_directory() || is_remote_directory(client, to)?;
    if from.len() > 1 && !into {
        let message = format!("{to} is not a directory, which multiple sources require");
        return Err(CliError::usage(message));
    }
    for path in from {
        if path.user != to.user {
            return Err(CliError::usage(format!(
                "{path} and {to} belong to different users; download the file and upload it again"
            )));
        }
        let to = if into { to.join(path.name()) } else { to.clone() };
        operation(client, path, &to.path)?;
    }
    Ok(())
}

fn print_file(client: &ClusterClient, path: &FileName) -> CliResult<()> {
    if is_remote_directory(client, path)? {
        let quoted = hint::quote(path.to_string());
        let message = format!("{path} is a directory; list it with `faasm files ls {quoted}`");
        return Err(CliError::usage(message));
    }
    save(client.download_file(path)?, None)
}

/// Lists a directory page by page, or shows a single file.
fn list(globals: &GlobalArgs, client: &ClusterClient, path: &FileName) -> CliResult<()> {
    let entry = client.file_info(path)?;
    if !entry.is_directory() {
        let entry = FilesView { files: vec![entry], next: None };
        return out::report(globals, &entry, table(&entry.files));
    }
    let mut all = FilesView { files: Vec::new(), next: None };
    loop {
        let page = client.list_files(path, all.next.as_deref().unwrap_or_default())?;
        all.next = page.next;
        match globals.json {
            true => all.files.extend(page.files),
            false if page.files.is_empty() => {}
            false => out::line(table(&page.files))?,
        }
        if all.next.is_none() {
            return if globals.json { out::json(&all) } else { Ok(()) };
        }
    }
}

fn table(files: &[FileView]) -> TextTable {
    let mut table = TextTable::without_headings();
    for file in files {
        let kind = match file.kind.as_str() {
            "folder" => 'd',
            "link" => 'l',
            _ => '-',
        };
        let mode = u32::from_str_radix(&file.mode, 8).unwrap_or_default();
        let bits = (0..9).rev().zip("rwxrwxrwx".chars());
        let bits = bits.map(|(bit, letter)| if mode >> bit & 1 == 1 { letter } else { '-' });
        let mode: String = std::iter::once(kind).chain(bits).collect();
        let modified = file.modified.get(..16).unwrap_or_default().replace('T', " ");
        let name = match &file.target {
            Some(target) => format!("{} -> {target}", file.name),
            None if file.is_directory() => format!("{}/", file.name),
            None => file.name.clone(),
        };
        let size = if file.is_directory() { "-".to_owned() } else { size(file.size) };
        table.row(&[&mode, &size, &modified, &name]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_has_the_format_of_ls() {
        let file = |name: &str, kind: &str, mode: &str, target: Option<&str>| FileView {
            name: name.into(),
            kind: kind.into(),
            size: 2048,
            mode: mode.into(),
            modified: "2026-12-22T05:01:06.123456789Z".into(),
            target: target.map(str::to_owned),
            etag: None,
        };
        let files = [
            file("a", "file", "0640", None),
            file("sub", "folder", "0755", None),
            file("to", "link", "0777", Some("a")),
        ];
        let expected = "-rw-r-----  2.0KiB  2026-12-22 05:01  a\n\
                        drwxr-xr-x  -       2026-12-22 05:01  sub/\n\
                        lrwxrwxrwx  2.0KiB  2026-12-22 05:01  to -> a";
        assert_eq!(table(&files).to_string(), expected);
    }
}
