// Checks the buffers of MPI calls, which the host reads and writes without consulting the shadow.
#ifndef FAASM_SRC_SANITIZERS_MPI_BUFFERS_H
#define FAASM_SRC_SANITIZERS_MPI_BUFFERS_H

#include <mpi.h>

#include "address.h"

// Defines a function of MPI under both of its names, and declares the host's as `host_NAME`. The definitions are weak,
// so a profiling layer can still replace the first name. The function's body follows.
#define MPI_INTERCEPTOR(name, ...)                                                                                     \
    __attribute__((import_module("env"), import_name("MPI_" #name))) int host_##name(__VA_ARGS__);                     \
    int PMPI_##name(__VA_ARGS__) __attribute__((weak, alias("MPI_" #name)));                                           \
    WEAK int MPI_##name(__VA_ARGS__)

// Checks `count` elements, starting with the element at index `first`.
void faasm_asan_check_elements(const void *buffer, int64_t first, int64_t count, MPI_Datatype type, bool is_write);
#define CHECK_SEND(buffer, count, type) faasm_asan_check_elements(buffer, 0, count, type, false)
#define CHECK_RECEIVE(buffer, count, type) faasm_asan_check_elements(buffer, 0, count, type, true)

#endif
