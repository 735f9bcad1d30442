//! The node's address space, which `ulimit -v` or the hardware may limit.
//!
//! Compiled code needs no bounds checks if each memory reserves 4 GiB, and the pools reserve that
//! for every slot in advance. Without tens of terabytes, a node therefore has no pools, may use
//! smaller memories with bounds checks, and makes calls wait for address space.
//!
//! | file | responsibility |
//! |---|---|
//! | `layout` | How much each memory, stack and heap reserves |
//! | `queue` | Which call gets address space next |
//! | `budget` | Waiting for it |

mod budget;
mod layout;
mod queue;

pub use budget::{AddressBudget, AddressPermit};
pub use layout::{AddressLayout, STACK_MARGIN};
pub use queue::AddressRequest;
