// The built-in module `_faasm`, and its functions for input, output and chained calls.
#include "module.h"

// With the imports behind read_call_input and get_call_output, the host copies directly into a bytes object.
HOST_IMPORT("input_size") int32_t host_input_size(void);
HOST_IMPORT("input_read") int32_t host_input_read(void *into, size_t len);
HOST_IMPORT("output_read") int32_t host_output_read(int32_t call, void *into, size_t len);

PyObject *faasm_py_raise(int64_t code, const char *operation, const char *subject)
{
    PyObject *failures = PyImport_ImportModule("faasm._guest.failures");
    if (failures == NULL)
        return NULL;
    PyObject *error = PyObject_CallMethod(failures, "host_error", "isz", (int)code, operation, subject);
    Py_DECREF(failures);
    if (error != NULL)
        PyErr_SetObject((PyObject *)Py_TYPE(error), error);
    Py_XDECREF(error);
    return NULL;
}

PyObject *faasm_py_status(int64_t code, const char *operation, const char *subject)
{
    return code < 0 ? faasm_py_raise(code, operation, subject) : Py_None;
}

PyObject *faasm_py_number(int64_t code, const char *operation, const char *subject)
{
    return code < 0 ? faasm_py_raise(code, operation, subject) : PyLong_FromLongLong(code);
}

PyObject *faasm_py_new_bytes(int64_t size, const char *operation)
{
    if (size < 0 || size > PY_SSIZE_T_MAX)
        return faasm_py_raise(size < 0 ? size : FAASM_ETOOBIG, operation, NULL);
    return PyBytes_FromStringAndSize(NULL, (Py_ssize_t)size);
}

PyObject *faasm_py_filled(PyObject *bytes, int32_t count, const char *operation)
{
    if (count == PyBytes_GET_SIZE(bytes))
        return bytes;
    Py_DECREF(bytes);
    return faasm_py_raise(count < 0 ? count : FAASM_EIO, operation, NULL);
}

static PyObject *py_read_input(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(unused))
{
    int32_t size;
    WITHOUT_GIL(size = host_input_size());
    PyObject *input = faasm_py_new_bytes(size, "read_input");
    if (input == NULL || size == 0)
        return input;
    return faasm_py_filled(input, host_input_read(PyBytes_AS_STRING(input), (size_t)size), "read_input");
}

static PyObject *py_write_output(PyObject *Py_UNUSED(module), PyObject *argument)
{
    Py_buffer data;
    if (PyObject_GetBuffer(argument, &data, PyBUF_SIMPLE) != 0)
        return NULL;
    int code;
    WITHOUT_GIL(code = write_call_output(data.buf, (size_t)data.len));
    PyBuffer_Release(&data);
    return faasm_py_status(code, "write_output", NULL);
}

static PyObject *py_chain(PyObject *Py_UNUSED(module), PyObject *args)
{
    const char *name;
    Py_buffer data;
    int ranks = 0, call;
    if (!PyArg_ParseTuple(args, "zy*|i:chain", &name, &data, &ranks))
        return NULL;
    const size_t len = (size_t)data.len;
    if (name == NULL)
        WITHOUT_GIL(call = chain_call_ptr(faasm_py_run_chained, data.buf, len));
    else if (PyTuple_GET_SIZE(args) > 2)
        WITHOUT_GIL(call = chain_mpi(name, ranks, data.buf, len));
    else
        WITHOUT_GIL(call = chain_call(name, data.buf, len));
    PyBuffer_Release(&data);
    return faasm_py_number(call, "chain", name);
}

static PyObject *py_await_call(PyObject *Py_UNUSED(module), PyObject *args)
{
    int call, result;
    long long ms = -1;
    if (!PyArg_ParseTuple(args, "i|L:await_call", &call, &ms))
        return NULL;
    WITHOUT_GIL(result = await_call_timeout(call, ms));
    return PyLong_FromLong(result);
}

static PyObject *py_await_any(PyObject *Py_UNUSED(module), PyObject *args)
{
    PyObject *list;
    long long ms = -1;
    if (!PyArg_ParseTuple(args, "O!|L:await_any", &PyList_Type, &list, &ms))
        return NULL;
    const Py_ssize_t count = PyList_GET_SIZE(list);
    int *calls = PyMem_New(int, count);
    if (calls == NULL)
        return PyErr_NoMemory();
    for (Py_ssize_t i = 0; i < count; i++) {
        PyObject *item = PyList_GetItem(list, i);
        calls[i] = item != NULL ? PyLong_AsInt(item) : -1;
        if (calls[i] == -1 && PyErr_Occurred()) {
            PyMem_Free(calls);
            return NULL;
        }
    }
    int call;
    WITHOUT_GIL(call = await_any(calls, (size_t)count, ms));
    PyMem_Free(calls);
    // The call was interrupted.
    if (call == FAASM_EAGAIN)
        return PyErr_CheckSignals() < 0 ? NULL : Py_None;
    return call == FAASM_ETIMEDOUT && ms >= 0 ? Py_None : faasm_py_number(call, "await_any", NULL);
}

static PyObject *py_call_output(PyObject *Py_UNUSED(module), PyObject *args)
{
    int call;
    if (!PyArg_ParseTuple(args, "i:call_output", &call))
        return NULL;
    int64_t size;
    WITHOUT_GIL(size = host_output_size(call));
    PyObject *output = faasm_py_new_bytes(size, "call_output");
    if (output == NULL || size == 0)
        return output;
    int32_t count;
    WITHOUT_GIL(count = host_output_read(call, PyBytes_AS_STRING(output), (size_t)size));
    return faasm_py_filled(output, count, "call_output");
}

static PyObject *py_cancel_call(PyObject *Py_UNUSED(module), PyObject *args)
{
    int call;
    if (!PyArg_ParseTuple(args, "i:cancel_call", &call))
        return NULL;
    return faasm_py_status(cancel_call(call), "cancel_call", NULL);
}

static PyObject *py_call_error(PyObject *Py_UNUSED(module), PyObject *args)
{
    int call;
    if (!PyArg_ParseTuple(args, "i:call_error", &call))
        return NULL;
    char *text = call_error(call);
    if (text == NULL)
        return faasm_py_raise(faasm_errno(), "call_error", NULL);
    PyObject *message = PyUnicode_DecodeUTF8(text, (Py_ssize_t)strlen(text), "replace");
    free(text);
    return message;
}

static PyMethodDef functions[] = {
    {"read_input", py_read_input, METH_NOARGS, NULL},
    {"write_output", py_write_output, METH_O, NULL},
    {"chain", py_chain, METH_VARARGS, NULL},
    {"await_call", py_await_call, METH_VARARGS, NULL},
    {"await_any", py_await_any, METH_VARARGS, NULL},
    {"call_output", py_call_output, METH_VARARGS, NULL},
    {"cancel_call", py_cancel_call, METH_VARARGS, NULL},
    {"call_error", py_call_error, METH_VARARGS, NULL},
    {NULL, NULL, 0, NULL},
};

static struct PyModuleDef definition = {
    PyModuleDef_HEAD_INIT,
    .m_name = "_faasm",
    .m_doc = "The host calls of a faasm function. Programs use the package `faasm` instead.",
    .m_size = -1,
    .m_methods = functions,
};

PyObject *faasm_py_create_module(void)
{
    PyObject *module = PyModule_Create(&definition);
    if (module != NULL && (faasm_py_add_state(module) != 0 || faasm_py_add_scheduling(module) != 0 ||
                           faasm_py_add_lifecycle(module) != 0 || faasm_py_add_actors(module) != 0 ||
                           faasm_py_add_supervision(module) != 0 || faasm_py_add_immortal(module) != 0))
        Py_CLEAR(module);
    return module;
}
