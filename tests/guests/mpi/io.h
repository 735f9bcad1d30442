/* Helpers for the tests of MPI-IO. They run on any number of ranks, and use the working directory. */
#ifndef IO_H
#define IO_H

#include "check.h"

#define OK(call) FAILS(MPI_SUCCESS, call)
#define WORLD MPI_COMM_WORLD
#define IGNORE MPI_STATUS_IGNORE

/* Set for faasm. It guards what the standard leaves open, and what MPICH does not implement. */
#ifdef __wasm__
#define IS_FAASM 1
#else
#define IS_FAASM 0
#endif

static int rank, size;

static inline void start(void) {
    MPI_Init(NULL, NULL);
    MPI_Comm_rank(WORLD, &rank);
    MPI_Comm_size(WORLD, &size);
}

/* Opens a new file that is deleted when it is closed. */
static inline MPI_File scratch_file(const char *name, MPI_Info info) {
    MPI_File file;
    const int mode = MPI_MODE_CREATE | MPI_MODE_EXCL | MPI_MODE_RDWR | MPI_MODE_DELETE_ON_CLOSE;
    OK(MPI_File_open(WORLD, name, mode, info, &file));
    return file;
}

static inline void close_file(MPI_File *file) {
    OK(MPI_File_close(file));
    CHECK(*file == MPI_FILE_NULL);
    MPI_Barrier(WORLD);
}

/* The standard's way to make all writes visible to all ranks. */
static inline void sync_all(MPI_File file) {
    OK(MPI_File_sync(file));
    MPI_Barrier(WORLD);
    OK(MPI_File_sync(file));
}

static inline void set_view(MPI_File file, MPI_Offset at, MPI_Datatype etype, MPI_Datatype filetype) {
    OK(MPI_File_set_view(file, at, etype, filetype, "native", MPI_INFO_NULL));
}

static inline MPI_Offset size_of(MPI_File file) {
    MPI_Offset bytes;
    OK(MPI_File_get_size(file, &bytes));
    return bytes;
}

static inline int count_of(const MPI_Status *status, MPI_Datatype datatype) {
    int count;
    MPI_Get_count(status, datatype, &count);
    return count;
}

static inline MPI_Datatype committed(MPI_Datatype datatype) {
    MPI_Type_commit(&datatype);
    return datatype;
}

/* `length` elements in every `period`. */
static inline MPI_Datatype periodic(int length, int period, MPI_Datatype element) {
    MPI_Datatype block, resized;
    MPI_Aint lb, extent;
    MPI_Type_get_extent(element, &lb, &extent);
    MPI_Type_contiguous(length, element, &block);
    MPI_Type_create_resized(block, 0, period * extent, &resized);
    MPI_Type_free(&block);
    return committed(resized);
}

#endif
