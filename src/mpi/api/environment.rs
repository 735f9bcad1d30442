//! The environment variables of a rank, under the names that other MPI launchers use.

use faasm_instance::InstanceState;
use faasm_instance::host::wasi::environment;
use wasmtime::Linker;

use crate::api::rank::MpiRank;

/// Replaces the two WASI environment imports with versions that know about ranks.
pub fn link(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    linker.allow_shadowing(true);
    environment::add(linker, variables)?;
    linker.allow_shadowing(false);
    Ok(())
}

/// Returns the variables as `NAME=value`.
fn variables(state: &InstanceState) -> Vec<String> {
    let rank = state.mpi.as_ref().and_then(|mpi| mpi.downcast_ref::<MpiRank>());
    let Some(MpiRank { endpoint, world, dynamic, .. }) = rank else { return Vec::new() };
    let (rank, size) = (world.rank, world.group.size());
    let home_of = |rank| endpoint.home_of(rank, world.group.members());
    let node = home_of(endpoint.rank());
    let local_below = |end: u32| {
        let members = &world.group.members()[..end as usize];
        members.iter().filter(|other| home_of(**other) == node).count()
    };
    let (local_rank, local_size) = (local_below(rank), local_below(size));
    let mut entries = vec![
        format!("HOSTNAME={}", endpoint.node_name()),
        format!("OMPI_COMM_WORLD_RANK={rank}"),
        format!("OMPI_COMM_WORLD_SIZE={size}"),
        format!("OMPI_COMM_WORLD_LOCAL_RANK={local_rank}"),
        format!("OMPI_COMM_WORLD_LOCAL_SIZE={local_size}"),
        format!("MPI_LOCALRANKID={local_rank}"),
        format!("MPI_LOCALNRANKS={local_size}"),
        format!("PMI_RANK={rank}"),
        format!("PMI_SIZE={size}"),
    ];
    entries.extend(dynamic.universe.map(|size| format!("OMPI_UNIVERSE_SIZE={size}")));
    entries.extend(dynamic.spawned.as_ref().map(|it| format!("PWD={}", it.process.directory)));
    // A program that has threads queries the thread count instead.
    entries.extend(state.thread.is_none().then(|| "OMP_NUM_THREADS=1".to_owned()));
    entries
}
