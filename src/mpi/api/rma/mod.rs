//! One-sided communication.

use std::sync::Arc;

use crate::mpi::comm::{Communicator, Errhandler};
use crate::mpi::dispatch::HandlerTable;

pub const TABLE: HandlerTable = &[];

/// A rank's windows.
#[derive(Debug, Default)]
pub struct OneSidedApiState {}

impl OneSidedApiState {
    /// Returns the error handler of a window, or `None` if the handle is invalid.
    pub fn errhandler(&self, _handle: i32) -> Option<Errhandler> {
        None
    }

    /// Returns whether the handle is valid.
    pub fn set_errhandler(&mut self, _handle: i32, _handler: Errhandler) -> bool {
        false
    }

    /// Returns the window whose private communicator this is. The errors of requests that were
    /// registered with that communicator go to the window's error handler.
    pub fn handle_of(&self, _comm: &Arc<Communicator>) -> Option<i32> {
        None
    }
}
