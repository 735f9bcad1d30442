//! File handles, and the handlers of the I/O chapter. [`crate::io`] implements the files.
//!
//! | File | Responsibility |
//! |---|---|
//! | `table` | The handlers, by function name |
//! | `open`, `paths` | Opening, closing and deleting files |
//! | `control` | Size, consistency, hints and other properties |
//! | `views`, `pointers` | Views and file pointers |
//! | `access` | All forms of reading and writing |
//! | `datarep` | User-defined data representations |
//! | `publish` | Flushing writes before a rank signals others |

mod access;
mod control;
mod datarep;
mod open;
mod paths;
mod pointers;
mod publish;
mod table;
mod views;

use std::collections::HashMap;
use std::sync::Arc;

pub use publish::{ConsistencyPoint, publish};
pub use table::{ACCESS_TABLE, TABLE};

use crate::api::context::CallContext;
use crate::comm::Communicator;
use crate::constants as c;
use crate::error::{MpiError, Result};
use crate::handles::HandleTable;
use crate::image::{ImageReader, ImageWriter, Persist, Restored};
use crate::io::file::{MpiFile, RankFileActivity};
use crate::io::recall::RecallServer;
use crate::io::representation::UserDatarep;
use crate::types::TypeBudget;

/// A rank's files and data representations.
#[derive(Default)]
pub struct FileApiState {
    files: HandleTable<Arc<MpiFile>, 11>,
    datareps: Vec<Arc<UserDatarep>>,
    /// Limits the datatypes that describe the layouts of files.
    layout_budget: TypeBudget,
    activity: Arc<RankFileActivity>,
    /// The part of the activity that has been flushed or recalled.
    published: publish::FileActivityCounts,
    /// By file handle.
    recall_servers: HashMap<i32, RecallServer>,
}

impl FileApiState {
    /// Starts the background tasks of restored files, and returns the files.
    pub fn resume(&mut self) -> Vec<Arc<MpiFile>> {
        let start = |(handle, file)| Some((handle, RecallServer::start(file)?));
        self.recall_servers = self.files.iter().filter_map(start).collect();
        self.files.iter().map(|(_, file)| file.clone()).collect()
    }

    /// Returns a file's private communicator, which holds its error handler.
    pub fn comm(&self, handle: i32) -> Option<Arc<Communicator>> {
        self.files.get(handle).map(|file| file.comm.clone())
    }

    /// Returns the file whose private communicator this is. The errors of requests that were
    /// registered with that communicator go to the file's error handler.
    pub fn handle_of(&self, comm: &Arc<Communicator>) -> Option<i32> {
        self.files.iter().find(|(_, file)| Arc::ptr_eq(&file.comm, comm)).map(|(handle, _)| handle)
    }
}

fn file_arg(cx: &mut CallContext<'_>, handle: i32) -> Result<Arc<MpiFile>> {
    cx.rank().io.files.get(handle).cloned().ok_or_else(|| {
        let reason = match handle {
            c::MPI_FILE_NULL => "invalid file handle MPI_FILE_NULL".to_owned(),
            _ => format!("invalid file handle {handle:#x}"),
        };
        MpiError::new(c::MPI_ERR_FILE, reason)
    })
}

/// Validates an `MPI_Offset` argument.
fn non_negative(value: i64, name: &str) -> Result<u64> {
    u64::try_from(value).map_err(|_| MpiError::arg(format!("invalid {name} {value}")))
}

impl Persist for FileApiState {
    fn save(&self, image: &mut ImageWriter) {
        let Self { files, datareps, activity, published, layout_budget: _, recall_servers: _ } =
            self;
        image.write(files).write(datareps).write(activity).write(published);
    }

    fn restore(image: &mut ImageReader) -> Restored<Self> {
        Ok(Self {
            files: image.read()?,
            datareps: image.read()?,
            activity: image.read()?,
            published: image.read()?,
            layout_budget: image.layout_budget.clone(),
            recall_servers: HashMap::new(),
        })
    }
}
