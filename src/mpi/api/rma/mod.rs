//! One-sided communication. These files validate arguments and manage handles and epochs;
//! [`crate::rma`] moves the data.
//!
//! # The path of a put
//! 1. [`dispatch`](super::dispatch) tries the row for `MPI_Put` in [`FAST_PATHS`], which completes
//!    a small put to this node. Otherwise the row in [`TABLE`] calls [`access::issue`].
//! 2. [`arguments::parse`] validates the arguments into an [`Operation`](crate::rma::Operation),
//!    and [`Epochs`](crate::rma::Epochs) checks that an access epoch is open.
//! 3. For a target on this node, [`LocalOperation`](crate::rma::LocalOperation) copies the data.
//! 4. For any other target, `Channel::issue` queues the operation, and `Channel::send_batches`
//!    passes it to the engine's `send_rma` (`src/mpi/rma/channel.rs`).
//! 5. On the target's node, the engine's `accept_rma` finds the window. `Exposure::on_batch`
//!    applies the batch once the origin has any lock that it requested, and replies
//!    (`src/mpi/rma/arbiter.rs`).
//! 6. `Channel::on_reply` completes the flush, unlock or fence that waits for the put.
//!
//! # Files
//! | File | Responsibility |
//! |---|---|
//! | `state` | A rank's windows |
//! | `create`, `storage` | Create and free windows; allocate and map their memory |
//! | `properties`, `hints` | Attributes, names, info, queries, and attached memory |
//! | `arguments`, `access` | Validate and issue operations |
//! | `active`, `passive` | Active and passive target synchronisation |
//! | `saved` | Shared windows in a checkpoint |
//! | `spin` | Yields in programs that poll a window |
//! | `fast_path` | Calls that complete at once within a node |

mod access;
mod active;
mod arguments;
mod create;
mod fast_path;
mod hints;
mod passive;
mod properties;
mod saved;
mod spin;
mod state;
mod storage;

pub use create::finalize;
pub use fast_path::FAST_PATHS;
pub use state::OneSidedApiState;

use crate::api::handler::{HandlerTable, handlers};
use crate::rma::Completion::{Local, Remote};
use access::{issue, issue_with_request};
use arguments::OperationCall as Call;
use storage::Flavor;

pub const TABLE: HandlerTable = handlers! {
    MPI_Win_create => Wait(create::create),
    MPI_Win_create_dynamic => Wait(create::create_dynamic),
    MPI_Win_allocate => Wait(|cx, args| create::allocate(cx, args, Flavor::Allocated)),
    MPI_Win_allocate_shared => Wait(|cx, args| create::allocate(cx, args, Flavor::Shared)),
    MPI_Win_free => Wait(create::free),
    MPI_Win_attach => Now(properties::attach),
    MPI_Win_detach => Now(properties::detach),
    MPI_Win_shared_query => Now(properties::shared_query),
    MPI_Win_get_group => Now(properties::get_group),
    MPI_Win_set_name => Now(properties::set_name),
    MPI_Win_get_name => Now(properties::get_name),
    MPI_Win_set_info => Now(properties::set_info),
    MPI_Win_get_info => Now(properties::get_info),
    MPI_Win_get_attr => Wait(properties::get_attribute),
    MPI_Win_set_attr => Wait(super::attributes::set_window_attribute),
    MPI_Win_delete_attr => Wait(super::attributes::delete_window_attribute),
    MPI_Put => Start(|cx, args| issue(cx, &Call::Put(args))),
    MPI_Get => Start(|cx, args| issue(cx, &Call::Get(args))),
    MPI_Accumulate => Start(|cx, args| issue(cx, &Call::Accumulate(args))),
    MPI_Get_accumulate => Start(|cx, args| issue(cx, &Call::GetAccumulate(args))),
    MPI_Fetch_and_op => Start(|cx, args| issue(cx, &Call::FetchAndOp(args))),
    MPI_Compare_and_swap => Start(|cx, args| issue(cx, &Call::CompareAndSwap(args))),
    MPI_Rput => Start(|cx, args| issue_with_request(cx, &Call::Put(args.into()), args.request)),
    MPI_Rget => Start(|cx, args| issue_with_request(cx, &Call::Get(args.into()), args.request)),
    MPI_Raccumulate
        => Start(|cx, args| issue_with_request(cx, &Call::Accumulate(args.into()), args.request)),
    MPI_Rget_accumulate => Start(|cx, args| {
        issue_with_request(cx, &Call::GetAccumulate(args.into()), args.request)
    }),
    MPI_Win_fence => Wait(active::fence),
    MPI_Win_post => Now(active::post),
    MPI_Win_start => Wait(active::start),
    MPI_Win_complete => Wait(active::complete),
    MPI_Win_wait => Wait(active::wait),
    MPI_Win_test => Wait(active::test),
    MPI_Win_lock => Wait(passive::lock),
    MPI_Win_unlock => Wait(passive::unlock),
    MPI_Win_lock_all => Wait(passive::lock_all),
    MPI_Win_unlock_all => Wait(passive::unlock_all),
    MPI_Win_flush => Wait(|cx, args| passive::flush(cx, args, Remote)),
    MPI_Win_flush_local => Wait(|cx, args| passive::flush(cx, args, Local)),
    MPI_Win_flush_all => Wait(|cx, args| passive::flush_all(cx, args, Remote)),
    MPI_Win_flush_local_all => Wait(|cx, args| passive::flush_all(cx, args, Local)),
    MPI_Win_sync => Wait(passive::sync),
};
