// The functions of `_faasm` with which `faasm._runtime` prepares a snapshot, starts a call and completes it.
#define Py_BUILD_CORE_MODULE 1
#include "module.h"

#include <internal/pycore_interp.h>
#include <internal/pycore_runtime.h>

#include <faasm.h>
#include <sqlite3.h>
#include <unistd.h>
#include <wasi/api.h>

extern char **environ;

// The memory that every call fills with random bytes before it starts.
static struct range {
    uint8_t *start;
    size_t size;
} *random_ranges;
static size_t random_range_count;

// OpenSSL's generators reseed on their next use if the "fork id" has changed. The linker redirects its query here.
static int fork_id;

int __wrap_openssl_get_fork_id(void) { return fork_id; }

static void fill_random_ranges(void)
{
    for (size_t i = 0; i < random_range_count; i++)
        if (__wasi_random_get(random_ranges[i].start, random_ranges[i].size) != 0)
            Py_FatalError("cannot reseed the random generators");
}

int faasm_py_renew_generators(void)
{
    fork_id++;
    // This makes SQLite seed its generator on the next use.
    if (PyDict_GetItemString(PyImport_GetModuleDict(), "_sqlite3") != NULL)
        sqlite3_randomness(0, NULL);
    if (faasm_on_restore(fill_random_ranges) != 0)
        Py_FatalError("cannot register a restore hook");
    return 0;
}

void faasm_py_reseed_libraries(void)
{
    fork_id++;
    sqlite3_randomness(0, NULL);
}

static PyObject *py_randomize_on_restore(PyObject *Py_UNUSED(module), PyObject *args)
{
    unsigned long address, size;
    if (!PyArg_ParseTuple(args, "kk:randomize_on_restore", &address, &size))
        return NULL;
    // The capacity is the next power of two.
    if ((random_range_count & (random_range_count - 1)) == 0) {
        struct range *grown = PyMem_Realloc(random_ranges, Py_MAX(1, 2 * random_range_count) * sizeof *grown);
        if (grown == NULL)
            return PyErr_NoMemory();
        random_ranges = grown;
    }
    random_ranges[random_range_count++] = (struct range){(uint8_t *)address, size};
    Py_RETURN_NONE;
}

static PyObject *py_is_taking_snapshot(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(unused))
{
    return PyBool_FromLong(faasm_is_taking_snapshot());
}

static PyObject *py_reserve_heap(PyObject *Py_UNUSED(module), PyObject *argument)
{
    const size_t size = PyLong_AsSize_t(argument);
    if (PyErr_Occurred())
        return NULL;
    // Volatile, because the compiler would remove an allocation that is only freed. A failure is harmless.
    void *volatile block = malloc(size);
    free(block);
    Py_RETURN_NONE;
}

static PyObject *py_environment(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(unused))
{
    size_t size = 0;
    for (char **entry = environ; entry != NULL && *entry != NULL; entry++)
        size += strlen(*entry) + 1;
    PyObject *block = PyBytes_FromStringAndSize(NULL, size > 0 ? (Py_ssize_t)size - 1 : 0);
    if (block == NULL || size <= 1)
        return block;
    // The last terminator is the one that every bytes object has.
    char *next = PyBytes_AS_STRING(block);
    for (char **entry = environ; *entry != NULL; entry++)
        next = stpcpy(next, *entry) + 1;
    return block;
}

static PyObject *py_call_detached(PyObject *Py_UNUSED(module), PyObject *const *args, Py_ssize_t count)
{
    if (count < 1)
        return PyErr_Format(PyExc_TypeError, "call_detached needs a function");
    PyThreadState *thread = PyThreadState_Get();
    struct _PyInterpreterFrame *const frame = thread->current_frame;
    const int depth = thread->py_recursion_limit - thread->py_recursion_remaining;
    thread->current_frame = NULL;
    thread->py_recursion_remaining += depth;
    PyObject *result = PyObject_Vectorcall(args[0], args + 1, (size_t)count - 1, NULL);
    thread->py_recursion_remaining -= depth;
    thread->current_frame = frame;
    return result;
}

static PyObject *py_with_finalizers(PyObject *Py_UNUSED(module), PyObject *objects)
{
    if (!PyList_Check(objects))
        return PyErr_Format(PyExc_TypeError, "with_finalizers needs a list");
    PyObject *selected = PyList_New(0);
    for (Py_ssize_t i = 0; selected != NULL && i < PyList_GET_SIZE(objects); i++) {
        PyObject *object = PyList_GET_ITEM(objects, i);
        if (Py_TYPE(object)->tp_finalize != NULL && !PyObject_GC_IsFinalized(object) &&
            PyList_Append(selected, object) != 0)
            Py_CLEAR(selected);
    }
    return selected;
}

static PyObject *py_finalize(PyObject *Py_UNUSED(module), PyObject *object)
{
    PyObject_CallFinalizer(object);
    Py_RETURN_NONE;
}

static PyObject *py_begin_finalization(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(unused))
{
    PyThreadState *thread = PyThreadState_Get();
    thread->interp->finalizing = 1;
    _PyInterpreterState_SetFinalizing(thread->interp, thread);
    _PyRuntimeState_SetFinalizing(&_PyRuntime, thread);
    return PyBool_FromLong(thread->next != NULL || thread->prev != NULL);
}

static PyMethodDef functions[] = {
    {"is_taking_snapshot", py_is_taking_snapshot, METH_NOARGS, NULL},
    {"randomize_on_restore", py_randomize_on_restore, METH_VARARGS, NULL},
    {"reserve_heap", py_reserve_heap, METH_O, NULL},
    {"environment", py_environment, METH_NOARGS, NULL},
    {"call_detached", _PyCFunction_CAST(py_call_detached), METH_FASTCALL, NULL},
    {"with_finalizers", py_with_finalizers, METH_O, NULL},
    {"finalize", py_finalize, METH_O, NULL},
    {"begin_finalization", py_begin_finalization, METH_NOARGS, NULL},
    {NULL, NULL, 0, NULL},
};

int faasm_py_add_lifecycle(PyObject *module)
{
#ifdef FAASM_PYTHON_THREADS
    PyObject *const has_threads = Py_True;
#else
    PyObject *const has_threads = Py_False;
#endif
    if (PyModule_AddObjectRef(module, "HAS_THREADS", has_threads) != 0 ||
        PyModule_Add(module, "snapshot_hooks", PyList_New(0)) != 0 ||
        PyModule_Add(module, "restore_hooks", PyList_New(0)) != 0)
        return -1;
    return PyModule_AddFunctions(module, functions);
}
