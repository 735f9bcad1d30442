// The functions of `_faasm` for state and locks.
#include "module.h"

#include <faasm.h>

// A mapped range of a value. Every view of it holds a reference, so it stays mapped while one exists.
typedef struct {
    PyObject_HEAD
    uint8_t *bytes;
    Py_ssize_t length;
} Mapping;

// The host returns the same pointer for the same range, and does not count how often. This table counts the Mapping
// objects of each pointer.
static struct pointer {
    uint8_t *bytes;
    size_t users;
} *pointers;
static size_t pointer_count, pointer_capacity;
// The threads that are in get_state. Each may be about to receive a pointer that currently has no users.
static size_t threads_mapping;

static struct pointer *find_pointer(const uint8_t *bytes)
{
    for (size_t i = pointer_count; i-- > 0;)
        if (pointers[i].bytes == bytes)
            return &pointers[i];
    return NULL;
}

static void release_unused_pointers(void)
{
    for (size_t i = pointer_count; threads_mapping == 0 && i-- > 0;) {
        if (pointers[i].users > 0)
            continue;
        // The host records a pointer once for each thread and length with which it was requested.
        while (release_state(pointers[i].bytes) == 0) {
        }
        pointers[i] = pointers[--pointer_count];
    }
}

// Ensures that every thread in get_state, and one more, can add a pointer.
static int reserve_pointer(void)
{
    const size_t needed = pointer_count + threads_mapping + 1;
    if (needed <= pointer_capacity)
        return 0;
    struct pointer *grown = PyMem_Realloc(pointers, 2 * needed * sizeof *pointers);
    if (grown == NULL)
        return -1;
    pointers = grown;
    pointer_capacity = 2 * needed;
    return 0;
}

static int mapping_get_buffer(PyObject *self, Py_buffer *view, int flags)
{
    return PyBuffer_FillInfo(view, self, ((Mapping *)self)->bytes, ((Mapping *)self)->length, 0, flags);
}

static void mapping_dealloc(PyObject *self)
{
    if (--find_pointer(((Mapping *)self)->bytes)->users == 0)
        release_unused_pointers();
    PyObject_Free(self);
}

static PyTypeObject mapping_type = {
    PyVarObject_HEAD_INIT(NULL, 0)
    .tp_name = "_faasm.Mapping",
    .tp_basicsize = sizeof(Mapping),
    .tp_flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_DISALLOW_INSTANTIATION,
    .tp_dealloc = mapping_dealloc,
    .tp_as_buffer = &(PyBufferProcs){.bf_getbuffer = mapping_get_buffer},
};

// Wraps what get_state returned.
static PyObject *new_mapping(uint8_t *bytes, uint64_t length, const char *key)
{
    if (bytes == NULL)
        return faasm_py_raise(faasm_errno(), "get_state", key);
    struct pointer *pointer = find_pointer(bytes);
    if (pointer == NULL) {
        pointer = &pointers[pointer_count++];
        *pointer = (struct pointer){bytes, 0};
    }
    if (length > PY_SSIZE_T_MAX)
        return faasm_py_raise(FAASM_ETOOBIG, "get_state", key);
    Mapping *mapping = PyObject_New(Mapping, &mapping_type);
    if (mapping != NULL) {
        mapping->bytes = bytes;
        mapping->length = (Py_ssize_t)length;
        pointer->users++;
    }
    return (PyObject *)mapping;
}

// An "O&" converter for offsets and sizes, which rejects negative numbers.
static int to_size(PyObject *object, void *into)
{
    const long long value = PyLong_AsLongLong(object);
    if (value < 0 && !PyErr_Occurred())
        PyErr_SetString(PyExc_ValueError, "an offset or a size must not be negative");
    *(uint64_t *)into = (uint64_t)value;
    return value >= 0;
}

static PyObject *py_get_state(PyObject *Py_UNUSED(module), PyObject *args)
{
    const char *key;
    int pull = 0;
    uint64_t offset = 0, length = 0;
    if (!PyArg_ParseTuple(args, "s|pO&O&:get_state", &key, &pull, to_size, &offset, to_size, &length))
        return NULL;
    if (length > PY_SSIZE_T_MAX)
        return faasm_py_raise(FAASM_ETOOBIG, "get_state", key);
    if (reserve_pointer() != 0)
        return PyErr_NoMemory();
    const int flags = pull ? FAASM_STATE_PULL : 0;
    uint8_t *bytes;
    threads_mapping++;
    if (PyTuple_GET_SIZE(args) > 2)
        WITHOUT_GIL(bytes = get_state_offset(key, offset, (size_t)length, flags));
    else
        WITHOUT_GIL(bytes = get_state(key, &length, flags));
    threads_mapping--;
    PyObject *mapping = new_mapping(bytes, length, key);
    release_unused_pointers();
    return mapping;
}

static PyObject *py_set_state(PyObject *Py_UNUSED(module), PyObject *args)
{
    const char *key;
    Py_buffer data;
    uint64_t offset = 0;
    if (!PyArg_ParseTuple(args, "sy*|O&:set_state", &key, &data, to_size, &offset))
        return NULL;
    int code;
    if (PyTuple_GET_SIZE(args) > 2)
        WITHOUT_GIL(code = set_state_offset(key, data.buf, (size_t)data.len, offset));
    else
        WITHOUT_GIL(code = set_state(key, data.buf, (size_t)data.len));
    PyBuffer_Release(&data);
    return faasm_py_status(code, "set_state", key);
}

static PyObject *py_append_state(PyObject *Py_UNUSED(module), PyObject *args)
{
    const char *key;
    Py_buffer data;
    if (!PyArg_ParseTuple(args, "sy*:append_state", &key, &data))
        return NULL;
    int code;
    WITHOUT_GIL(code = append_state(key, data.buf, (size_t)data.len));
    PyBuffer_Release(&data);
    return faasm_py_status(code, "append_state", key);
}

static PyObject *py_read_appended_state(PyObject *Py_UNUSED(module), PyObject *args)
{
    const char *key;
    uint64_t elements;
    Py_buffer into;
    if (!PyArg_ParseTuple(args, "sO&w*:read_appended_state", &key, to_size, &elements, &into))
        return NULL;
    int64_t count;
    WITHOUT_GIL(count = read_appended_state(key, (size_t)Py_MIN(elements, SIZE_MAX), into.buf, (size_t)into.len));
    PyBuffer_Release(&into);
    return count < 0 ? faasm_py_raise(count, "read_appended_state", key) : PyLong_FromLongLong(count);
}

static PyObject *py_create_state(PyObject *Py_UNUSED(module), PyObject *args)
{
    const char *key;
    uint64_t size;
    if (!PyArg_ParseTuple(args, "sO&:create_state", &key, to_size, &size))
        return NULL;
    int code;
    WITHOUT_GIL(code = create_state(key, size));
    return faasm_py_status(code, "create_state", key);
}

static PyObject *py_state_size(PyObject *Py_UNUSED(module), PyObject *args)
{
    const char *key;
    if (!PyArg_ParseTuple(args, "s:state_size", &key))
        return NULL;
    int64_t size;
    WITHOUT_GIL(size = state_size(key));
    return size < 0 ? faasm_py_raise(size, "state_size", key) : PyLong_FromLongLong(size);
}

static PyObject *call_with_key(PyObject *args, int (*function)(const char *), const char *name)
{
    const char *key;
    if (!PyArg_ParseTuple(args, "s", &key))
        return NULL;
    int code;
    WITHOUT_GIL(code = function(key));
    return faasm_py_status(code, name, key);
}

static PyObject *call_with_range(PyObject *args, int (*function)(const char *, uint64_t, uint64_t), const char *name)
{
    const char *key;
    uint64_t offset, length;
    if (!PyArg_ParseTuple(args, "sO&O&", &key, to_size, &offset, to_size, &length))
        return NULL;
    int code;
    WITHOUT_GIL(code = function(key, offset, length));
    return faasm_py_status(code, name, key);
}

#define WRAP(caller, function)                                                                                        \
    static PyObject *py_##function(PyObject *Py_UNUSED(module), PyObject *args)                                       \
    {                                                                                                                 \
        return caller(args, function, #function);                                                                     \
    }

WRAP(call_with_key, push_state)
WRAP(call_with_key, push_state_flagged)
WRAP(call_with_key, pull_state)
WRAP(call_with_key, pull_state_unflagged)
WRAP(call_with_key, clear_appended_state)
WRAP(call_with_key, delete_state)
WRAP(call_with_range, push_state_offset)
WRAP(call_with_range, pull_state_offset)
WRAP(call_with_range, flag_state)

static PyObject *py_lock_state(PyObject *Py_UNUSED(module), PyObject *args)
{
    static int (*const lock[2][2])(const char *, int64_t) = {
        {lock_state_global_write_timeout, lock_state_write_timeout},
        {lock_state_global_read_timeout, lock_state_read_timeout},
    };
    const char *key;
    int shared, local, code;
    long long ms = -1;
    if (!PyArg_ParseTuple(args, "spp|L:lock_state", &key, &shared, &local, &ms))
        return NULL;
    WITHOUT_GIL(code = lock[shared][local](key, ms));
    return faasm_py_status(code, "lock_state", key);
}

static PyObject *py_unlock_state(PyObject *Py_UNUSED(module), PyObject *args)
{
    static int (*const unlock[2][2])(const char *) = {
        {unlock_state_global_write, unlock_state_write},
        {unlock_state_global_read, unlock_state_read},
    };
    const char *key;
    int shared, local, code;
    if (!PyArg_ParseTuple(args, "spp:unlock_state", &key, &shared, &local))
        return NULL;
    WITHOUT_GIL(code = unlock[shared][local](key));
    return faasm_py_status(code, "unlock_state", key);
}

#define FUNCTION(name) {#name, py_##name, METH_VARARGS, NULL}

static PyMethodDef functions[] = {
    FUNCTION(get_state),
    FUNCTION(set_state),
    FUNCTION(append_state),
    FUNCTION(read_appended_state),
    FUNCTION(clear_appended_state),
    FUNCTION(create_state),
    FUNCTION(delete_state),
    FUNCTION(state_size),
    FUNCTION(push_state),
    FUNCTION(push_state_offset),
    FUNCTION(push_state_flagged),
    FUNCTION(flag_state),
    FUNCTION(pull_state),
    FUNCTION(pull_state_offset),
    FUNCTION(pull_state_unflagged),
    FUNCTION(lock_state),
    FUNCTION(unlock_state),
    {NULL, NULL, 0, NULL},
};

int faasm_py_add_state(PyObject *module)
{
    return PyModule_AddType(module, &mapping_type) != 0 ? -1 : PyModule_AddFunctions(module, functions);
}
