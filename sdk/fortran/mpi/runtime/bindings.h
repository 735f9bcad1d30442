// What the generated bindings of MPI for Fortran share. ../arguments.py says which argument needs
// which function, and docs/internals/fortran.md describes the design.
#ifndef FAASM_MPI_BINDINGS_H
#define FAASM_MPI_BINDINGS_H

#include <ISO_Fortran_binding.h>
#include <mpi-ext.h>
#include <stdbool.h>
#include <stddef.h>

// A program or a profiling library may define `name` itself.
#define FAASM_MPI_ALIAS(name, target) __typeof__(target) name __attribute__((weak, alias(#target)))

typedef void (*faasm_mpi_procedure)(void);

// Flushes all Fortran units. It is null in a program without Fortran I/O.
void faasm_fortran_flush(void) __attribute__((weak));

// ---- sentinels.c: the common blocks of Fortran's special variables.

extern int faasm_mpi_bottom_[1], faasm_mpi_in_place_[1], faasm_mpi_buffer_automatic_[1];
extern int faasm_mpi_errcodes_ignore_[1], faasm_mpi_unweighted_[1], faasm_mpi_weights_empty_[1];
extern char faasm_mpi_argv_null_[1], faasm_mpi_argvs_null_[1];

static inline void *faasm_mpi_buffer(void *buffer)
{
    if (buffer == faasm_mpi_in_place_)
        return MPI_IN_PLACE;
    if (buffer == faasm_mpi_buffer_automatic_)
        return MPI_BUFFER_AUTOMATIC;
    return buffer == faasm_mpi_bottom_ ? MPI_BOTTOM : buffer;
}

// Programs confuse the two constants, which other implementations tolerate.
static inline MPI_Status *faasm_mpi_status(MPI_Status *status)
{
    bool is_ignored = status == MPI_F08_STATUS_IGNORE || status == MPI_F08_STATUSES_IGNORE;
    return is_ignored ? MPI_STATUS_IGNORE : status;
}

static inline int *faasm_mpi_weights(int *weights)
{
    if (weights == faasm_mpi_unweighted_)
        return MPI_UNWEIGHTED;
    return weights == faasm_mpi_weights_empty_ ? MPI_WEIGHTS_EMPTY : weights;
}

// ---- call.c: the memory and the errors of one call.

// A conversion that fails records its error here, and the binding then raises it instead of
// calling the C function.
struct faasm_mpi_call {
    const char *name;
    int error;
    // Null if an error handler has already been invoked.
    const char *reason;
    struct faasm_mpi_temporary *temporaries;
    struct faasm_mpi_section *sections;
};

// Records an error unless there is one, and returns null.
void *faasm_mpi_fail(struct faasm_mpi_call *call, int error, const char *reason);
// Like malloc, but records a failure.
void *faasm_mpi_allocate(struct faasm_mpi_call *call, uint64_t size);
// Allocates memory that faasm_mpi_end frees. A negative count is an empty array.
void *faasm_mpi_temporary(struct faasm_mpi_call *call, int64_t count, size_t size);
void faasm_mpi_release(struct faasm_mpi_call *call);

// Frees the temporaries, and copies array sections back unless they were deferred.
static inline void faasm_mpi_end(struct faasm_mpi_call *call)
{
    if (call->temporaries || call->sections)
        faasm_mpi_release(call);
}

// These invoke an object's error handler with the recorded error, and return that.
// MPI_COMM_NULL stands for a call that has no object.
int faasm_mpi_raise_comm(struct faasm_mpi_call *call, MPI_Comm comm);
int faasm_mpi_raise_win(struct faasm_mpi_call *call, MPI_Win win);
int faasm_mpi_raise_file(struct faasm_mpi_call *call, MPI_File file);
int faasm_mpi_raise_session(struct faasm_mpi_call *call, MPI_Session session);

// <stdlib.h> would add much to the time that the several hundred bindings take to compile.
void free(void *pointer);

// ---- strings.c

// Returns a temporary C string without trailing blanks, and optionally without leading ones.
char *faasm_mpi_string(struct faasm_mpi_call *call, const char *text, size_t length, bool strips);
// Copies a C string to a Fortran string, truncated or padded with blanks.
void faasm_mpi_pad(char *text, size_t length, const char *source);
char **faasm_mpi_argv(struct faasm_mpi_call *call, const char *argv, size_t length);
char ***faasm_mpi_argvs(struct faasm_mpi_call *call, const char *argvs, size_t length, int count);
char **faasm_mpi_commands(struct faasm_mpi_call *call, const char *texts, size_t length, int count);

// ---- string_queries.c: functions whose lengths do not count a terminator in Fortran.

int faasm_mpi_info_get(MPI_Info info, const char *key, int valuelen, char *value, size_t length,
                       int *flag);
int faasm_mpi_info_get_string(MPI_Info info, const char *key, int *buflen, char *value,
                              size_t length, int *flag);
int faasm_mpi_get_nth_pset(MPI_Session session, MPI_Info info, int n, int *pset_len, char *name,
                           size_t length);

// ---- addresses.c: conversions between 8-byte addresses and MPI_Aint.

// Also accepts an absolute address above 2 GiB, which is a negative MPI_Aint.
MPI_Aint faasm_mpi_displacement(struct faasm_mpi_call *call, int64_t value);
MPI_Aint faasm_mpi_size(struct faasm_mpi_call *call, int64_t value, int error);
MPI_Aint *faasm_mpi_displacements(struct faasm_mpi_call *call, const int64_t *values, int count);
// The same for the default integers of the functions that MPI 3.0 removed.
MPI_Aint *faasm_mpi_old_displacements(struct faasm_mpi_call *call, const int *values, int count);
// Returns a temporary for an output array. faasm_mpi_widen copies the elements that were written.
MPI_Aint *faasm_mpi_narrow_outputs(struct faasm_mpi_call *call, int64_t count);
void faasm_mpi_widen(int64_t *wide, const MPI_Aint *narrow, int64_t count);

// ---- peers.c: which elements of a collective's arrays are significant.

bool faasm_mpi_is_root(struct faasm_mpi_call *call, MPI_Comm comm, int root);
// The size of the group, or of the remote group of an intercommunicator.
int faasm_mpi_peers(struct faasm_mpi_call *call, MPI_Comm comm);
int faasm_mpi_degree(struct faasm_mpi_call *call, MPI_Comm comm, bool is_outgoing);

// ---- datatypes.c: constructors that take 8-byte displacements.

int faasm_mpi_create_hvector(int count, int length, int64_t stride, MPI_Datatype old,
                             MPI_Datatype *created);
int faasm_mpi_create_hindexed(int count, const int *lengths, const int64_t *displacements,
                              MPI_Datatype old, MPI_Datatype *created);
int faasm_mpi_create_hindexed_block(int count, int length, const int64_t *displacements,
                                    MPI_Datatype old, MPI_Datatype *created);
int faasm_mpi_create_struct(int count, const int *lengths, const int64_t *displacements,
                            const MPI_Datatype *types, MPI_Datatype *created);
int faasm_mpi_create_resized(MPI_Datatype old, int64_t lb, int64_t extent, MPI_Datatype *created);

// ---- attributes.c

// Returns the value that C sees for an attribute that Fortran sets.
void *faasm_mpi_box(struct faasm_mpi_call *call, int keyval, int64_t value);
// Returns the value that Fortran sees for any attribute.
int64_t faasm_mpi_unbox(int keyval, void *value);
// Frees a value if faasm_mpi_box returned it for this key.
void faasm_mpi_drop(int keyval, void *value);
// Returns the `extra_state` of the two adapters. `is_old` selects default integers.
void *faasm_mpi_keyval(struct faasm_mpi_call *call, faasm_mpi_procedure copy,
                       faasm_mpi_procedure delete, int64_t extra_state, bool is_old);
int faasm_mpi_copy_adapter(MPI_Comm object, int keyval, void *record, void *in, void *out, int *flag);
int faasm_mpi_delete_adapter(MPI_Comm object, int keyval, void *value, void *record);

// ---- grequests.c

// Returns the `extra_state` of the three adapters, the second of which frees it.
void *faasm_mpi_grequest(struct faasm_mpi_call *call, faasm_mpi_procedure query,
                         faasm_mpi_procedure release, faasm_mpi_procedure cancel,
                         int64_t *extra_state);
MPI_Grequest_query_function faasm_mpi_query_adapter;
MPI_Grequest_free_function faasm_mpi_free_adapter;
MPI_Grequest_cancel_function faasm_mpi_cancel_adapter;

// ---- datareps.c

// Returns the `extra_state` of the adapters. A data representation cannot be unregistered.
void *faasm_mpi_datarep(struct faasm_mpi_call *call, faasm_mpi_procedure read,
                        faasm_mpi_procedure write, faasm_mpi_procedure extent,
                        const int64_t *extra_state);
// Whether the callback is anything but MPI_CONVERSION_FN_NULL.
bool faasm_mpi_converts(faasm_mpi_procedure callback);
MPI_Datarep_conversion_function faasm_mpi_read_adapter, faasm_mpi_write_adapter;
MPI_Datarep_conversion_function_c faasm_mpi_read_adapter_c, faasm_mpi_write_adapter_c;
MPI_Datarep_extent_function faasm_mpi_extent_adapter;

// ---- sections.c: contiguous copies of array sections.

// Returns the address of a buffer, or of a copy of it if it is not contiguous.
void *faasm_mpi_section(struct faasm_mpi_call *call, const CFI_cdesc_t *buffer, bool is_output);
// Returns the address of a buffer, and fails if it is not contiguous.
void *faasm_mpi_contiguous(struct faasm_mpi_call *call, const CFI_cdesc_t *buffer);
// These take a list of sections, and copy to the copies, copy back, or copy back and free.
void faasm_mpi_load_sections(struct faasm_mpi_section *sections);
void faasm_mpi_store_sections(struct faasm_mpi_section *sections);
void faasm_mpi_finish_sections(struct faasm_mpi_section *sections);
// Whether MPI has written data to the copies that has not been copied back.
bool faasm_mpi_has_unstored_data(const struct faasm_mpi_section *sections);

// ---- pending.c: sections that outlive their call.

// What completes an operation: a request, a window or a file, or a request and a window.
struct faasm_mpi_owner {
    MPI_Request request;
    bool is_persistent;
    uintptr_t object;
    int target;
};

// The record of a pending operation. The first section of a call has space for it, so that
// deferring an operation that has already started cannot fail.
struct faasm_mpi_operation {
    struct faasm_mpi_operation *next;
    struct faasm_mpi_owner owner;
    uint64_t sequence;
};

// Takes the sections from a call whose operation continues.
void faasm_mpi_defer(struct faasm_mpi_call *call, struct faasm_mpi_owner owner);
void faasm_mpi_starting(int count, const MPI_Request *requests);
// Returns a temporary copy of the requests if any operation has sections, or else null.
MPI_Request *faasm_mpi_watch(struct faasm_mpi_call *call, int count, const MPI_Request *requests);
void faasm_mpi_tested(int count, const MPI_Request *requests, const MPI_Request *before);
void faasm_mpi_inspected(int count, const MPI_Request *requests);
// The number of operations so far, of which a synchronization that starts now completes some.
uint64_t faasm_mpi_issued(void);
// `target` is a rank, or MPI_ANY_SOURCE for all.
void faasm_mpi_synchronized(uintptr_t object, int target, uint64_t issued);
int faasm_mpi_request_free(MPI_Request *request);
// Finishes the operations that have completed since their requests were freed.
void faasm_mpi_communicated(void);

#endif
