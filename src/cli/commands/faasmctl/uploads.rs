//! Serves the requests that faasmctl sends to Faasm's upload service.
//!
//! Faasm has one tree of files for everything. Here each user has one, and so does each MPI job.
//! An upload therefore leaves an empty marker below [`MARKERS`], by which a later job finds the file.

use std::collections::BTreeSet;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use faasm_types::id::{FunctionKey, Name};
use faasm_wire::function::module::imported_functions;
use faasm_wire::function::package::PackagePart;
use faasm_wire::jobs::bundle;
use parking_lot::Mutex;

use crate::client::{BodySource, ClusterClient, FileName};
use crate::exit::{CliError, CliResult};
use crate::function::request::{UploadRequest, has_code, parse_package, read_module};
use crate::out;
use crate::out::table::size;

const MARKERS: &str = ".faasmctl";
/// The limit of a call's input, less some space for the end of the archive.
const MAX_JOB_INPUT_BYTES: u64 = 255 << 20;

#[derive(Clone)]
pub struct Uploads {
    client: ClusterClient,
    /// Those who get the files. Jobs get them from the first.
    users: Vec<Name>,
    /// The other users, whose functions have been invoked.
    others: Arc<Mutex<BTreeSet<Name>>>,
}

impl Uploads {
    pub fn new(client: ClusterClient, users: Vec<Name>) -> Self {
        assert!(!users.is_empty(), "the files need an owner");
        Self { client, users, others: Arc::default() }
    }

    /// faasmctl cannot express any setting, so a function keeps those that it has.
    pub fn module(&self, function: &FunctionKey, file: &Path) -> CliResult<String> {
        let name_the_function = |error: CliError| CliError {
            message: error.message.replace(&*file.to_string_lossy(), &format!("{function}")),
            ..error
        };
        let module = read_module(file).map_err(name_the_function)?;
        let uses_mpi = match parse_package(&module)?.module {
            PackagePart::Inline(wasm) => imported_functions(&wasm)
                .is_ok_and(|imports| imports.iter().any(|(_, name)| name.starts_with("MPI_"))),
            _ => false,
        };
        let limits = if uses_mpi { UploadRequest::for_mpi_program() } else { Default::default() };
        let request = UploadRequest { keep_settings: true, ..limits };
        let view = request.send(&self.client, function, &module)?;
        Ok(format!("Uploaded {function}: version {}", view.version_number))
    }

    pub fn file(&self, path: &str, content: &Path) -> CliResult<String> {
        let normal = bundle::normalize_path(path.strip_prefix("faasm://").unwrap_or(path));
        let path = normal
            .filter(|normal| !normal.is_empty() && !path.ends_with('/'))
            .ok_or_else(|| CliError::usage(format!("`{path}` is not the path of a file")))?;
        if bundle::is_reserved(&path) || path.split('/').next() == Some(MARKERS) {
            return Err(CliError::usage(format!("the path /{path} is reserved; choose another")));
        }
        for user in &self.users {
            let name = FileName { user: user.clone(), path: path.clone() };
            self.client.upload_file(&name, BodySource::File(content.to_owned()), None)?;
            self.client.upload_file(&markers(user).join(&path), BodySource::Empty, None)?;
        }
        let users = Vec::from_iter(self.users.iter().map(Name::as_str)).join(", ");
        Ok(format!("Stored /{path} for the functions of {users}"))
    }

    /// Warns once for each user whose functions cannot see the uploaded files, if there are any.
    pub fn warn_about_invisible_files(&self, user: &Name) {
        if !self.users.contains(user)
            && self.others.lock().insert(user.clone())
            && self.client.file_info(&markers(&self.users[0])).is_ok()
            && self.client.file_info(&markers(user)).is_err()
        {
            out::note(format_args!(
                "faasm: warning: the functions of {user} do not see the uploaded files; upload \
                 them through `faasm faasmctl-proxy --user {user}`"
            ));
        }
    }

    /// Returns the input of a job that has the uploaded files, and `stdin` for rank 0.
    pub fn job_input(&self, stdin: &[u8]) -> CliResult<Vec<u8>> {
        let mut input = bundle::MAGIC.to_vec();
        // Without this request, an output of rank 0 would replace the files that the ranks write.
        bundle::append(&mut input, bundle::OUTPUT, b"");
        for path in self.uploaded_paths()? {
            let name = FileName { user: self.users[0].clone(), path };
            let file_bytes = match self.client.file_info(&name) {
                Ok(file) if !file.is_directory() => file.size,
                Err(error) if !has_code(&error, "FAASM_ENOENT") => return Err(error),
                // It has been deleted since its upload.
                _ => continue,
            };
            let space = MAX_JOB_INPUT_BYTES.saturating_sub((input.len() + stdin.len()) as u64);
            if file_bytes > space {
                let limit = size(MAX_JOB_INPUT_BYTES);
                out::note(format_args!(
                    "faasm: warning: the job does not get {name}, because its files are limited to \
                     {limit}; `faasm mpirun --file` sends larger ones"
                ));
                continue;
            }
            let mut content = Vec::new();
            let mut reader = self.client.download_file(&name)?.into_body().into_reader();
            let read = reader.by_ref().take(space + 1).read_to_end(&mut content);
            read.map_err(|it| CliError::local(format!("failed to download {name}: {it}")))?;
            if content.len() as u64 > space {
                return Err(CliError::local(format!("{name} has grown during its download")));
            }
            bundle::append(&mut input, &name.path, &content);
        }
        bundle::append(&mut input, bundle::STDIN, stdin);
        bundle::finish(&mut input);
        Ok(input)
    }

    fn uploaded_paths(&self) -> CliResult<Vec<String>> {
        let (mut paths, mut directories) = (Vec::new(), vec![String::new()]);
        while let Some(directory) = directories.pop() {
            let name = markers(&self.users[0]).join(&directory);
            let mut cursor = Some(String::new());
            while let Some(after) = cursor {
                let page = match self.client.list_files(&name, &after) {
                    Err(error) if has_code(&error, "FAASM_ENOENT") => break,
                    page => page?,
                };
                for file in page.files {
                    match file.is_directory() {
                        true => directories.push(format!("{directory}{}/", file.name)),
                        false => paths.push(format!("{directory}{}", file.name)),
                    }
                }
                cursor = page.next;
            }
        }
        Ok(paths)
    }
}

fn markers(user: &Name) -> FileName {
    FileName { user: user.clone(), path: MARKERS.to_owned() }
}
