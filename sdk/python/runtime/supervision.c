// The functions of `_faasm` for interruptions, and for the logs of children. A node of release 0.4 traps a call of
// their imports, so the package asks `has_supervision` first.
#define Py_BUILD_CORE_MODULE 1
#include "module.h"

#include <internal/pycore_ceval.h>
#include <internal/pycore_runtime.h>

#include "../../c/src/posix/signals.h"

enum { PROTOCOL_0_5 = 14, LOG_BYTES = 1 << 20, LOSSES_BYTES = 4096 };

// The host sets these bits in a word.
struct store {
    void *address;
    uint32_t bits;
};

HOST_IMPORT("interruption_accept") int32_t host_interruption_accept(const struct store *, size_t count);
HOST_IMPORT("call_interrupt") int32_t host_call_interrupt(int32_t call, int is_recursive);
HOST_IMPORT("call_logs_keep") void host_call_logs_keep(void);
HOST_IMPORT("call_log_read") int32_t host_call_log_read(int32_t call, void *into, size_t len);
HOST_IMPORT("actor_losses") int32_t host_actor_losses(char *into, size_t len);

static PyObject *py_has_supervision(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(unused))
{
    return PyBool_FromLong(host_output_size(INT32_MIN) >= PROTOCOL_0_5);
}

static void end_wait(int Py_UNUSED(number)) {}

// The libc runs handlers only when it is called, so the host does itself what Python's handler of SIGINT would do.
// A second signal, whose handler does nothing, makes the libc's current wait fail with EINTR.
static PyObject *py_accept_interruption(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(unused))
{
    struct sigaction previous;
    if (sigaction(SIGURG, NULL, &previous) != 0 ||
        (previous.sa_handler == SIG_DFL && sigaction(SIGURG, &(struct sigaction){.sa_handler = end_wait}, NULL) != 0))
        return PyErr_SetFromErrno(PyExc_OSError);
    struct ThreadSignals *const thread = faasm_own_signals();
    const struct store stores[] = {
        {&_PyRuntime.signals.handlers[SIGINT].tripped, 1},
        {&_PyRuntime.signals.is_tripped, 1},
        {&PyThreadState_Get()->eval_breaker, _PY_SIGNALS_PENDING_BIT},
        {&thread->pending.set, (uint32_t)signal_bit(SIGURG)},
        {&thread->flag, 1},
    };
    return faasm_py_status(host_interruption_accept(stores, Py_ARRAY_LENGTH(stores)), "accept_interruption", NULL);
}

// Returns the scope of the interruption, or 0 if there was none. One that has not been raised yet is dropped.
static PyObject *py_reject_interruption(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(unused))
{
    const int32_t scope = host_interruption_accept(NULL, 0);
    if (scope > 0)
        _Py_atomic_store_int(&_PyRuntime.signals.handlers[SIGINT].tripped, 0);
    return faasm_py_number(scope, "reject_interruption", NULL);
}

static PyObject *py_interrupt_call(PyObject *Py_UNUSED(module), PyObject *args)
{
    int call, is_recursive;
    if (!PyArg_ParseTuple(args, "ip:interrupt_call", &call, &is_recursive))
        return NULL;
    return faasm_py_status(host_call_interrupt(call, is_recursive), "interrupt_call", NULL);
}

static PyObject *py_keep_call_logs(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(unused))
{
    host_call_logs_keep();
    Py_RETURN_NONE;
}

static PyObject *py_call_log(PyObject *Py_UNUSED(module), PyObject *args)
{
    int call;
    if (!PyArg_ParseTuple(args, "i:call_log", &call))
        return NULL;
    char *const buffer = PyMem_Malloc(LOG_BYTES);
    if (buffer == NULL)
        return PyErr_NoMemory();
    int32_t count;
    WITHOUT_GIL(count = host_call_log_read(call, buffer, LOG_BYTES));
    PyObject *log = count < 0 ? faasm_py_raise(count, "call_log", NULL) : PyBytes_FromStringAndSize(buffer, count);
    PyMem_Free(buffer);
    return log;
}

static PyObject *py_actor_losses(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(unused))
{
    char text[LOSSES_BYTES];
    const int32_t len = host_actor_losses(text, sizeof text);
    return len < 0 ? faasm_py_raise(len, "actor_losses", NULL) : PyUnicode_DecodeUTF8(text, len, "replace");
}

static PyMethodDef functions[] = {
    {"has_supervision", py_has_supervision, METH_NOARGS, NULL},
    {"accept_interruption", py_accept_interruption, METH_NOARGS, NULL},
    {"reject_interruption", py_reject_interruption, METH_NOARGS, NULL},
    {"interrupt_call", py_interrupt_call, METH_VARARGS, NULL},
    {"keep_call_logs", py_keep_call_logs, METH_NOARGS, NULL},
    {"call_log", py_call_log, METH_VARARGS, NULL},
    {"actor_losses", py_actor_losses, METH_NOARGS, NULL},
    {NULL, NULL, 0, NULL},
};

int faasm_py_add_supervision(PyObject *module)
{
    return PyModule_AddFunctions(module, functions);
}
