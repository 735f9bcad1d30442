//! One-sided communication. These files validate arguments and manage handles and epochs;
//! [`crate::rma`] moves the data.
//!
//! | File | Responsibility |
//! |---|---|
//! | `state` | A rank's windows |
//! | `create`, `storage` | Create and free windows; allocate and map their memory |
//! | `properties`, `hints` | Attributes, names, info, queries, and attached memory |
//! | `arguments`, `access` | Validate and issue operations |
//! | `active`, `passive` | Active and passive target synchronisation |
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
mod spin;
mod state;
mod storage;

pub use create::finalize;
pub use fast_path::find_fast_path;
pub use state::OneSidedApiState;

use crate::dispatch::MpiHandler::{Now, Start, Wait};
use crate::dispatch::{HandlerTable, waits};
use crate::rma::Completion::{Local, Remote};
use access::{issue, issue_with_request};
use arguments::OperationKind as Kind;
use storage::Flavor;

pub const TABLE: HandlerTable = &[
    ("MPI_Win_create", waits!(create::create)),
    ("MPI_Win_create_dynamic", waits!(create::create_dynamic)),
    ("MPI_Win_allocate", Wait(|cx, args| Box::pin(create::allocate(cx, args, Flavor::Allocated)))),
    (
        "MPI_Win_allocate_shared",
        Wait(|cx, args| Box::pin(create::allocate(cx, args, Flavor::Shared))),
    ),
    ("MPI_Win_free", waits!(create::free)),
    ("MPI_Win_attach", Now(properties::attach)),
    ("MPI_Win_detach", Now(properties::detach)),
    ("MPI_Win_shared_query", Now(properties::shared_query)),
    ("MPI_Win_get_group", Now(properties::get_group)),
    ("MPI_Win_set_name", Now(properties::set_name)),
    ("MPI_Win_get_name", Now(properties::get_name)),
    ("MPI_Win_set_info", Now(properties::set_info)),
    ("MPI_Win_get_info", Now(properties::get_info)),
    ("MPI_Win_get_attr", waits!(properties::get_attribute)),
    ("MPI_Win_set_attr", waits!(super::comm::set_window_attribute)),
    ("MPI_Win_delete_attr", waits!(super::comm::delete_window_attribute)),
    ("MPI_Put", Start(|cx, args| issue(cx, args, Kind::Put))),
    ("MPI_Get", Start(|cx, args| issue(cx, args, Kind::Get))),
    ("MPI_Accumulate", Start(|cx, args| issue(cx, args, Kind::Accumulate))),
    ("MPI_Get_accumulate", Start(|cx, args| issue(cx, args, Kind::GetAccumulate))),
    ("MPI_Fetch_and_op", Start(|cx, args| issue(cx, args, Kind::FetchAndOp))),
    ("MPI_Compare_and_swap", Start(|cx, args| issue(cx, args, Kind::CompareAndSwap))),
    ("MPI_Rput", Start(|cx, args| issue_with_request(cx, args, Kind::Put))),
    ("MPI_Rget", Start(|cx, args| issue_with_request(cx, args, Kind::Get))),
    ("MPI_Raccumulate", Start(|cx, args| issue_with_request(cx, args, Kind::Accumulate))),
    ("MPI_Rget_accumulate", Start(|cx, args| issue_with_request(cx, args, Kind::GetAccumulate))),
    ("MPI_Win_fence", waits!(active::fence)),
    ("MPI_Win_post", Now(active::post)),
    ("MPI_Win_start", waits!(active::start)),
    ("MPI_Win_complete", waits!(active::complete)),
    ("MPI_Win_wait", waits!(active::wait)),
    ("MPI_Win_test", waits!(active::test)),
    ("MPI_Win_lock", waits!(passive::lock)),
    ("MPI_Win_unlock", waits!(passive::unlock)),
    ("MPI_Win_lock_all", waits!(passive::lock_all)),
    ("MPI_Win_unlock_all", waits!(passive::unlock_all)),
    ("MPI_Win_flush", Wait(|cx, args| Box::pin(passive::flush(cx, args, Remote)))),
    ("MPI_Win_flush_local", Wait(|cx, args| Box::pin(passive::flush(cx, args, Local)))),
    ("MPI_Win_flush_all", Wait(|cx, args| Box::pin(passive::flush_all(cx, args, Remote)))),
    ("MPI_Win_flush_local_all", Wait(|cx, args| Box::pin(passive::flush_all(cx, args, Local)))),
    ("MPI_Win_sync", waits!(passive::sync)),
];
