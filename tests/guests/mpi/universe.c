/* Exits with the value of MPI_UNIVERSE_SIZE. */
#include "check.h"

int main(int argc, char **argv) {
    int *universe, found;
    CHECK(MPI_Init(&argc, &argv) == MPI_SUCCESS);
    MPI_Comm_get_attr(MPI_COMM_WORLD, MPI_UNIVERSE_SIZE, &universe, &found);
    const int size = found ? *universe : 0;
    CHECK(MPI_Finalize() == MPI_SUCCESS);
    return size;
}
