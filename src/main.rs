//! The `faasm` binary: a node, and the client of a cluster.

/// Results, messages and futures are constantly allocated on one thread and freed on another. The
/// system allocator is slow at that, and retains freed memory after a burst of load.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    faasm::telemetry::allocator::limit_reservations();
    faasm::cli::main()
}
