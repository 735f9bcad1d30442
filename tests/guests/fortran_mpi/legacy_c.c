// The C half of legacy.f.
#include <mpi.h>

void swap_attribute_(MPI_Fint *comm, MPI_Fint *key, MPI_Fint *old, void *address)
{
    int *value, flag;
    MPI_Comm_get_attr(MPI_Comm_f2c(*comm), *key, &value, &flag);
    *old = flag ? *value : -1;
    MPI_Comm_set_attr(MPI_Comm_f2c(*comm), *key, address);
}

void exchange_(MPI_Fint *comm, MPI_Fint *status, MPI_Fint *is_ignored)
{
    MPI_Status received;
    int number = 0;
    MPI_Sendrecv_replace(&number, 1, MPI_INT, 0, 8, 0, 8, MPI_Comm_f2c(*comm), &received);
    *is_ignored = status == MPI_F_STATUS_IGNORE;
    if (!*is_ignored)
        MPI_Status_c2f(&received, status);
}
