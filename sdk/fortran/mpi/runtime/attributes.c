// Attributes, with the standard's rules for programs in both languages: C sees a pointer to a
// value that Fortran has set, and Fortran sees the address that C has set.
//
// The host stores a pointer, so a Fortran value is put into a box, which the key's delete callback
// frees. A key that C has created has no such callback, and its boxes stay allocated.
#include "bindings.h"

#include <pthread.h>
#include <search.h>
#include <string.h>

// The value comes first. Its low half does too, so C may read an `int` or an MPI_Aint.
struct box {
    int64_t value;
    int keyval;
};

// The Fortran callbacks of a key. They may run after the key is freed, so a record is never freed,
// but keys with equal records share one.
struct keyval {
    faasm_mpi_procedure copy, delete;
    int64_t extra_state;
    int64_t is_old;
};

typedef void copy_callback(MPI_Comm *object, int *keyval, int64_t *extra_state, int64_t *in,
                           int64_t *out, int *flag, int *ierror);
typedef void delete_callback(MPI_Comm *object, int *keyval, int64_t *value, int64_t *extra_state,
                             int *ierror);

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
// Search trees of the live boxes, by address, and of the records, by content.
static void *boxes, *keyvals;

static int64_t address_of(const void *pointer)
{
    return (uintptr_t)pointer;
}

static int compare_addresses(const void *a, const void *b)
{
    return ((uintptr_t)a > (uintptr_t)b) - ((uintptr_t)a < (uintptr_t)b);
}

static int compare_keyvals(const void *a, const void *b)
{
    return memcmp(a, b, sizeof(struct keyval));
}

// Adds a copy of an item to a tree, unless the tree has an equal one. Returns the tree's item.
static void *insert(struct faasm_mpi_call *call, void **tree, const void *item, size_t size,
                    int (*compare)(const void *, const void *))
{
    void *copy = faasm_mpi_allocate(call, size);
    if (!copy)
        return NULL;
    memcpy(copy, item, size);
    pthread_mutex_lock(&lock);
    void **node = tsearch(copy, tree, compare);
    void *found = node ? *node : NULL;
    pthread_mutex_unlock(&lock);
    if (found != copy)
        free(copy);
    return found ? found : faasm_mpi_fail(call, MPI_ERR_NO_MEM, "the program is out of memory");
}

// Requires the lock. C may have stored the address of a box under another key.
static bool is_box(int keyval, struct box *value)
{
    return tfind(value, &boxes, compare_addresses) && value->keyval == keyval;
}

void *faasm_mpi_box(struct faasm_mpi_call *call, int keyval, int64_t value)
{
    struct box box = {value, keyval};
    return insert(call, &boxes, &box, sizeof box, compare_addresses);
}

int64_t faasm_mpi_unbox(int keyval, void *value)
{
    // C receives a pointer to the value of these predefined attributes.
    if (keyval == MPI_WIN_SIZE)
        return *(MPI_Aint *)value;
    if ((keyval >= MPI_TAG_UB && keyval <= MPI_UNIVERSE_SIZE) ||
        (keyval >= MPI_WIN_DISP_UNIT && keyval <= MPI_WIN_MODEL))
        return *(int *)value;
    pthread_mutex_lock(&lock);
    int64_t result = is_box(keyval, value) ? ((struct box *)value)->value : address_of(value);
    pthread_mutex_unlock(&lock);
    return result;
}

void faasm_mpi_drop(int keyval, void *value)
{
    pthread_mutex_lock(&lock);
    if (is_box(keyval, value)) {
        tdelete(value, &boxes, compare_addresses);
        free(value);
    }
    pthread_mutex_unlock(&lock);
}

// The predefined callbacks.

void mpi_comm_null_copy_fn_(MPI_Comm *object, int *keyval, int64_t *extra_state, int64_t *in,
                            int64_t *out, int *flag, int *ierror)
{
    (void)object, (void)keyval, (void)extra_state, (void)in, (void)out;
    *flag = false;
    *ierror = MPI_SUCCESS;
}

void mpi_comm_dup_fn_(MPI_Comm *object, int *keyval, int64_t *extra_state, int64_t *in, int64_t *out,
                      int *flag, int *ierror)
{
    (void)object, (void)keyval, (void)extra_state;
    *out = *in;
    *flag = true;
    *ierror = MPI_SUCCESS;
}

void mpi_dup_fn_(MPI_Comm *object, int *keyval, int *extra_state, int *in, int *out, int *flag,
                 int *ierror)
{
    (void)object, (void)keyval, (void)extra_state;
    *out = *in;
    *flag = true;
    *ierror = MPI_SUCCESS;
}

void mpi_comm_null_delete_fn_(MPI_Comm *object, int *keyval, int64_t *value, int64_t *extra_state,
                              int *ierror)
{
    (void)object, (void)keyval, (void)value, (void)extra_state;
    *ierror = MPI_SUCCESS;
}

FAASM_MPI_ALIAS(mpi_null_copy_fn_, mpi_comm_null_copy_fn_);
FAASM_MPI_ALIAS(mpi_type_null_copy_fn_, mpi_comm_null_copy_fn_);
FAASM_MPI_ALIAS(mpi_win_null_copy_fn_, mpi_comm_null_copy_fn_);
FAASM_MPI_ALIAS(mpi_type_dup_fn_, mpi_comm_dup_fn_);
FAASM_MPI_ALIAS(mpi_win_dup_fn_, mpi_comm_dup_fn_);
FAASM_MPI_ALIAS(mpi_null_delete_fn_, mpi_comm_null_delete_fn_);
FAASM_MPI_ALIAS(mpi_type_null_delete_fn_, mpi_comm_null_delete_fn_);
FAASM_MPI_ALIAS(mpi_win_null_delete_fn_, mpi_comm_null_delete_fn_);

void *faasm_mpi_keyval(struct faasm_mpi_call *call, faasm_mpi_procedure copy,
                       faasm_mpi_procedure delete, int64_t extra_state, bool is_old)
{
    // Programs also pass MPI_DUP_FN to the newer functions, whose values it would truncate.
    if (copy == (faasm_mpi_procedure)mpi_dup_fn_ && !is_old)
        copy = (faasm_mpi_procedure)mpi_comm_dup_fn_;
    struct keyval record = {copy, delete, extra_state, is_old};
    return insert(call, &keyvals, &record, sizeof record, compare_keyvals);
}

// The callbacks of an old key use only the low half of each value.
int faasm_mpi_copy_adapter(MPI_Comm object, int keyval, void *record, void *in, void *out, int *flag)
{
    const struct keyval *key = record;
    struct faasm_mpi_call call = {0};
    int64_t extra_state = key->extra_state, value = faasm_mpi_unbox(keyval, in), copy = 0;
    int number = keyval, error = MPI_SUCCESS;
    *flag = false;
    ((copy_callback *)key->copy)(&object, &number, &extra_state, &value, &copy, flag, &error);
    if (error != MPI_SUCCESS || !*flag)
        return error;
    // An unchanged address that C has set remains an address for C.
    if (copy == address_of(in) && copy == value)
        *(void **)out = in;
    else
        *(void **)out = faasm_mpi_box(&call, keyval, key->is_old ? (int32_t)copy : copy);
    return call.error;
}

int faasm_mpi_delete_adapter(MPI_Comm object, int keyval, void *value, void *record)
{
    const struct keyval *key = record;
    int64_t extra_state = key->extra_state, unboxed = faasm_mpi_unbox(keyval, value);
    int number = keyval, error = MPI_SUCCESS;
    ((delete_callback *)key->delete)(&object, &number, &unboxed, &extra_state, &error);
    // The attribute stays set if its callback fails.
    if (error == MPI_SUCCESS)
        faasm_mpi_drop(keyval, value);
    return error;
}
