//! The warning of `faasm cluster up` that its nodes inherit a restrictive `ulimit`.

use rustix::process::{Resource, getrlimit};

use crate::out;

/// The limits that restrict a node at any finite value.
const RESTRICTIVE_LIMITS: [(Resource, &str); 4] = [
    (Resource::Fsize, "file size (ulimit -f)"),
    (Resource::As, "address space (ulimit -v)"),
    (Resource::Data, "writable memory (ulimit -d)"),
    (Resource::Cpu, "CPU time (ulimit -t)"),
];

/// Warns on stderr if this process has such a limit. The nodes report them only in their logs.
pub fn warn() {
    let limits: Vec<&str> = RESTRICTIVE_LIMITS
        .into_iter()
        .filter(|(resource, _)| getrlimit(*resource).current.is_some())
        .map(|(_, name)| name)
        .collect();
    if !limits.is_empty() {
        out::note(format_args!(
            "faasm: warning: the nodes inherit a limit on {}; node.log in their directories has the details",
            limits.join(" and on ")
        ));
    }
}
