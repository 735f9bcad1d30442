// The number of significant elements in the arrays of a collective call. A query that fails has
// invoked the communicator's error handler, so the call only returns its error.
#include "bindings.h"

#define QUERY(query) (call->error == MPI_SUCCESS && (call->error = (query)) == MPI_SUCCESS)

bool faasm_mpi_is_root(struct faasm_mpi_call *call, MPI_Comm comm, int root)
{
    int is_inter, rank;
    if (!QUERY(PMPI_Comm_test_inter(comm, &is_inter)) || !QUERY(PMPI_Comm_rank(comm, &rank)))
        return false;
    return root == (is_inter ? MPI_ROOT : rank);
}

int faasm_mpi_peers(struct faasm_mpi_call *call, MPI_Comm comm)
{
    int is_inter, size;
    if (!QUERY(PMPI_Comm_test_inter(comm, &is_inter)))
        return 0;
    if (!QUERY(is_inter ? PMPI_Comm_remote_size(comm, &size) : PMPI_Comm_size(comm, &size)))
        return 0;
    return size;
}

int faasm_mpi_degree(struct faasm_mpi_call *call, MPI_Comm comm, bool is_outgoing)
{
    int topology, rank, in, out, is_weighted;
    if (!QUERY(PMPI_Topo_test(comm, &topology)) || !QUERY(PMPI_Comm_rank(comm, &rank)))
        return 0;
    switch (topology) {
    case MPI_CART:
        return QUERY(PMPI_Cartdim_get(comm, &in)) ? 2 * in : 0;
    case MPI_GRAPH:
        return QUERY(PMPI_Graph_neighbors_count(comm, rank, &in)) ? in : 0;
    case MPI_DIST_GRAPH:
        if (!QUERY(PMPI_Dist_graph_neighbors_count(comm, &in, &out, &is_weighted)))
            return 0;
        return is_outgoing ? out : in;
    default:
        // The collective reports the missing topology.
        return 0;
    }
}
