//! File names, and the namespace in which they are resolved.

use std::sync::Arc;

use faasm_files::MAX_PATH;
use faasm_instance::files::{FileNamespace, InstanceFiles};

use crate::api::context::CallContext;
use crate::constants as c;
use crate::error::{Result, error};
use crate::io::storage::data_error;

/// The prefixes with which ROMIO selects a driver, as in `ufs:out.dat`. They are ignored.
const FILE_SYSTEMS: &[&str] = &[
    "beegfs", "daos", "gpfs", "ime", "lustre", "nfs", "panfs", "pvfs", "pvfs2", "quobyte", "ufs",
    "xfs",
];

/// A file name argument.
pub struct NamedFile {
    pub namespace: Arc<FileNamespace>,
    /// The name as the program passed it.
    pub name: String,
    pub absolute_path: String,
}

pub async fn file_name_arg(cx: &mut CallContext<'_>, address: u32) -> Result<NamedFile> {
    if address == 0 {
        return error(c::MPI_ERR_BAD_FILE, "`filename` is a null pointer");
    }
    let Some(name) = cx.memory().read_string(address, MAX_PATH)? else {
        return error(c::MPI_ERR_BAD_FILE, format!("the file name exceeds {MAX_PATH} bytes"));
    };
    let Ok(name) = String::from_utf8(name) else {
        return error(c::MPI_ERR_BAD_FILE, "the file name is not valid UTF-8");
    };
    let is_file_system =
        |prefix: &str| FILE_SYSTEMS.iter().any(|it| it.eq_ignore_ascii_case(prefix));
    let path = match name.split_once(':') {
        Some((prefix, path)) if is_file_system(prefix) => path.to_owned(),
        _ => name.clone(),
    };
    if path.is_empty() {
        return error(c::MPI_ERR_BAD_FILE, "the file name is empty");
    }
    let namespace = namespace(cx).await?;
    let absolute_path = if path.starts_with('/') {
        path
    } else {
        format!("{}/{path}", namespace.current_directory().trim_end_matches('/'))
    };
    Ok(NamedFile { namespace, name, absolute_path })
}

/// Returns the rank's namespace, mounting it on first use.
pub async fn namespace(cx: &mut CallContext<'_>) -> Result<Arc<FileNamespace>> {
    let source = match &cx.state().wasi.files {
        InstanceFiles::Mounted(namespace) => return Ok(namespace.clone()),
        InstanceFiles::Unmounted(source) => source.clone(),
    };
    let mounted = cx.wait(source.mount()).await.map_err(data_error)?;
    let files = &mut cx.state().wasi.files;
    // Another thread may have mounted it meanwhile.
    if let InstanceFiles::Mounted(namespace) = &*files {
        return Ok(namespace.clone());
    }
    *files = InstanceFiles::Mounted(mounted.clone());
    Ok(mounted)
}
