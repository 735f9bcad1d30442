// The functions of `_faasm` for scheduling options and objects. A node of release 0.3 traps a call of their imports,
// so the package asks `has_scheduling` first.
#include "module.h"

enum { REFERENCE_BYTES = 40, SESSION_BYTES = 16, REASON_BYTES = 256 };
enum { HAS_CPUS = 1, HAS_RESERVE_MEMORY = 2 };
enum { NEAR_VALUE = 1, NEAR_OBJECT = 2 };

struct options {
    uint32_t size, flags;
    uint64_t reserve_memory, memory_estimate;
    uint32_t cpus_millis, near_kind;
    const char *near;
    Py_ssize_t near_len;
    const char *batch;
    Py_ssize_t batch_len;
    uint64_t reserved;
};
_Static_assert(sizeof(struct options) == 56, "the host defines this layout");

struct part {
    const void *data;
    size_t len;
};

HOST_IMPORT("chain_name_with")
int32_t host_chain_name_with(const char *name, size_t name_len, const void *input, size_t len, const struct options *);
HOST_IMPORT("chain_ptr_with")
int32_t host_chain_ptr_with(int (*entry)(void), const void *input, size_t len, const struct options *);
HOST_IMPORT("call_limit") int32_t host_call_limit(int32_t call);
HOST_IMPORT("call_wait_reason") int32_t host_call_wait_reason(int32_t call, char *into, size_t len);
HOST_IMPORT("await_external") int32_t host_await_external(uint32_t ms);
HOST_IMPORT("cluster_cores") int32_t host_cluster_cores(void);
HOST_IMPORT("object_put") int32_t host_object_put(const struct part *, size_t count, const char *session, char *into);
HOST_IMPORT("object_get") int64_t host_object_get(const char *reference, uint64_t offset, void *into, size_t len);
HOST_IMPORT("object_release") int32_t host_object_release(const char *references, size_t count);

static PyObject *py_has_scheduling(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(unused))
{
    // Older nodes take this for an invalid call, and newer ones answer with the cluster's protocol version.
    return PyBool_FromLong(host_output_size(INT32_MIN) > 0);
}

static PyObject *py_chain_with(PyObject *Py_UNUSED(module), PyObject *args)
{
    struct options options = {.size = sizeof options};
    const char *name;
    Py_buffer data;
    int cpus_millis, call;
    long long reserve_memory;
    if (!PyArg_ParseTuple(args, "zy*iLKz#z#:chain_with", &name, &data, &cpus_millis, &reserve_memory,
                          &options.memory_estimate, &options.near, &options.near_len, &options.batch,
                          &options.batch_len))
        return NULL;
    if (cpus_millis >= 0) {
        options.flags |= HAS_CPUS;
        options.cpus_millis = (uint32_t)cpus_millis;
    }
    if (reserve_memory >= 0) {
        options.flags |= HAS_RESERVE_MEMORY;
        options.reserve_memory = (uint64_t)reserve_memory;
    }
    if (options.near != NULL)
        options.near_kind = PyUnicode_Check(PyTuple_GET_ITEM(args, 5)) ? NEAR_VALUE : NEAR_OBJECT;
    if (name == NULL)
        WITHOUT_GIL(call = host_chain_ptr_with(faasm_py_run_chained, data.buf, (size_t)data.len, &options));
    else
        WITHOUT_GIL(call = host_chain_name_with(name, strlen(name), data.buf, (size_t)data.len, &options));
    PyBuffer_Release(&data);
    return PyLong_FromLong(call);
}

static PyObject *py_call_limit(PyObject *Py_UNUSED(module), PyObject *args)
{
    int call;
    if (!PyArg_ParseTuple(args, "i:call_limit", &call))
        return NULL;
    return faasm_py_number(host_call_limit(call), "call_limit", NULL);
}

static PyObject *py_call_wait_reason(PyObject *Py_UNUSED(module), PyObject *args)
{
    int call;
    char text[REASON_BYTES];
    if (!PyArg_ParseTuple(args, "i:call_wait_reason", &call))
        return NULL;
    const int32_t len = host_call_wait_reason(call, text, sizeof text);
    return len < 0 ? faasm_py_raise(len, "call_wait_reason", NULL) : PyUnicode_DecodeUTF8(text, len, "replace");
}

static PyObject *py_await_external(PyObject *Py_UNUSED(module), PyObject *args)
{
    unsigned ms;
    if (!PyArg_ParseTuple(args, "I:await_external", &ms))
        return NULL;
    WITHOUT_GIL(host_await_external(ms));
    Py_RETURN_NONE;
}

static PyObject *py_cluster_cores(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(unused))
{
    return faasm_py_number(host_cluster_cores(), "cluster_cores", NULL);
}

static PyObject *py_object_put(PyObject *Py_UNUSED(module), PyObject *args)
{
    PyObject *tuple, *result = NULL;
    const char *session;
    Py_ssize_t session_len, held = 0;
    if (!PyArg_ParseTuple(args, "O!z#:object_put", &PyTuple_Type, &tuple, &session, &session_len))
        return NULL;
    if (session != NULL && session_len != SESSION_BYTES)
        return faasm_py_raise(FAASM_EINVAL, "object_put", NULL);
    const Py_ssize_t count = PyTuple_GET_SIZE(tuple);
    Py_buffer *buffers = PyMem_New(Py_buffer, count);
    struct part *parts = PyMem_New(struct part, count);
    if (buffers == NULL || parts == NULL) {
        PyErr_NoMemory();
        goto done;
    }
    for (; held < count; held++) {
        if (PyObject_GetBuffer(PyTuple_GET_ITEM(tuple, held), &buffers[held], PyBUF_SIMPLE) != 0)
            goto done;
        parts[held] = (struct part){buffers[held].buf, (size_t)buffers[held].len};
    }
    char reference[REFERENCE_BYTES];
    int32_t code;
    WITHOUT_GIL(code = host_object_put(parts, (size_t)count, session, reference));
    result = code < 0 ? faasm_py_raise(code, "object_put", NULL) : PyBytes_FromStringAndSize(reference, sizeof reference);
done:
    while (held > 0)
        PyBuffer_Release(&buffers[--held]);
    PyMem_Free(buffers);
    PyMem_Free(parts);
    return result;
}

static PyObject *py_object_get(PyObject *Py_UNUSED(module), PyObject *args)
{
    const char *reference;
    Py_ssize_t len;
    unsigned long long offset;
    Py_buffer into;
    if (!PyArg_ParseTuple(args, "y#Kw*:object_get", &reference, &len, &offset, &into))
        return NULL;
    int64_t count = FAASM_EINVAL;
    if (len == REFERENCE_BYTES)
        WITHOUT_GIL(count = host_object_get(reference, offset, into.buf, (size_t)into.len));
    PyBuffer_Release(&into);
    return faasm_py_number(count, "object_get", NULL);
}

static PyObject *py_object_release(PyObject *Py_UNUSED(module), PyObject *args)
{
    const char *references;
    Py_ssize_t len;
    if (!PyArg_ParseTuple(args, "y#:object_release", &references, &len))
        return NULL;
    int32_t code = FAASM_EINVAL;
    if (len % REFERENCE_BYTES == 0)
        WITHOUT_GIL(code = host_object_release(references, (size_t)len / REFERENCE_BYTES));
    return faasm_py_status(code, "object_release", NULL);
}

static PyMethodDef functions[] = {
    {"has_scheduling", py_has_scheduling, METH_NOARGS, NULL},
    {"chain_with", py_chain_with, METH_VARARGS, NULL},
    {"call_limit", py_call_limit, METH_VARARGS, NULL},
    {"call_wait_reason", py_call_wait_reason, METH_VARARGS, NULL},
    {"await_external", py_await_external, METH_VARARGS, NULL},
    {"cluster_cores", py_cluster_cores, METH_NOARGS, NULL},
    {"object_put", py_object_put, METH_VARARGS, NULL},
    {"object_get", py_object_get, METH_VARARGS, NULL},
    {"object_release", py_object_release, METH_VARARGS, NULL},
    {NULL, NULL, 0, NULL},
};

int faasm_py_add_scheduling(PyObject *module)
{
    return PyModule_AddFunctions(module, functions);
}
