// The queries that take the length of their result. It includes the terminator only in C.
#include "bindings.h"

// Returns at most `wanted` characters. If none are wanted, the string is left unchanged.
static void return_string(char *text, size_t length, char *source, int capacity, int wanted)
{
    if (wanted < capacity)
        source[wanted] = '\0';
    if (wanted > 0)
        faasm_mpi_pad(text, length, source);
}

int faasm_mpi_info_get(MPI_Info info, const char *key, int valuelen, char *value, size_t length,
                       int *flag)
{
    char found[MPI_MAX_INFO_VAL];
    int limit = valuelen < MPI_MAX_INFO_VAL ? valuelen : MPI_MAX_INFO_VAL - 1;
    int error = PMPI_Info_get(info, key, limit, found, flag);
    if (error == MPI_SUCCESS && *flag)
        faasm_mpi_pad(value, length, found);
    return error;
}

int faasm_mpi_info_get_string(MPI_Info info, const char *key, int *buflen, char *value,
                              size_t length, int *flag)
{
    char found[MPI_MAX_INFO_VAL];
    int size = *buflen < 0 ? *buflen : MPI_MAX_INFO_VAL;
    int error = PMPI_Info_get_string(info, key, &size, found, flag);
    if (error == MPI_SUCCESS && *flag) {
        return_string(value, length, found, MPI_MAX_INFO_VAL, *buflen);
        *buflen = size - 1;
    }
    return error;
}

int faasm_mpi_get_nth_pset(MPI_Session session, MPI_Info info, int n, int *pset_len, char *name,
                           size_t length)
{
    char found[MPI_MAX_PSET_NAME_LEN];
    int size = *pset_len < 0 ? *pset_len : MPI_MAX_PSET_NAME_LEN;
    int error = PMPI_Session_get_nth_pset(session, info, n, &size, found);
    if (error == MPI_SUCCESS) {
        return_string(name, length, found, MPI_MAX_PSET_NAME_LEN, *pset_len);
        *pset_len = size - 1;
    }
    return error;
}
