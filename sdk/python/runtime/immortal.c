// Makes the definitions of modules immortal (PEP 683), so that a call does not write to their reference counts.
// Instances and mutable containers stay mortal, because a program can observe when they are freed.
#include "module.h"

#include <stdbool.h>

static void mark(PyObject *object) { Py_SET_REFCNT(object, _Py_IMMORTAL_REFCNT); }

static bool is_scalar(PyObject *object)
{
    return PyUnicode_CheckExact(object) || PyBytes_CheckExact(object) || PyLong_CheckExact(object) ||
           PyFloat_CheckExact(object);
}

// Whether it is a function or an attribute that is implemented in C, and is not bound to an instance.
static bool is_builtin(PyObject *object)
{
    if (PyCFunction_Check(object)) {
        PyObject *const self = PyCFunction_GET_SELF(object);
        return self == NULL || PyModule_Check(self) || PyType_Check(self);
    }
    const PyTypeObject *const type = Py_TYPE(object);
    return type == &PyMethodDescr_Type || type == &PyClassMethodDescr_Type || type == &PyWrapperDescr_Type ||
           type == &PyGetSetDescr_Type || type == &PyMemberDescr_Type;
}

// Marks a literal or a code object, with everything that it contains.
static void mark_constant(PyObject *object)
{
    mark(object);
    if (PyCode_Check(object)) {
        mark_constant(((PyCodeObject *)object)->co_consts);
    } else if (PyTuple_CheckExact(object)) {
        for (Py_ssize_t i = 0; i < PyTuple_GET_SIZE(object); i++)
            mark_constant(PyTuple_GET_ITEM(object, i));
    }
}

static void mark_namespace(PyObject *namespace);

static void mark_definition(PyObject *object)
{
    if (PyType_Check(object)) {
        // A static type is immortal from the start, but its attributes are not. Its dictionary tells if they are marked.
        PyObject *const namespace = PyType_GetDict((PyTypeObject *)object);
        if (namespace != NULL && !_Py_IsImmortal(namespace)) {
            mark(object);
            mark(namespace);
            mark_namespace(namespace);
        }
        Py_XDECREF(namespace);
    } else if (PyFunction_Check(object)) {
        // This excludes a function that the program has patched into a module.
        if (_Py_IsImmortal(PyFunction_GET_GLOBALS(object))) {
            mark(object);
            mark_constant(PyFunction_GET_CODE(object));
        }
    } else if (is_scalar(object) || is_builtin(object)) {
        mark(object);
    }
}

static void mark_namespace(PyObject *namespace)
{
    PyObject *value;
    for (Py_ssize_t position = 0; PyDict_Next(namespace, &position, NULL, &value);)
        mark_definition(value);
}

static PyObject *py_make_immortal(PyObject *Py_UNUSED(module), PyObject *const *modules, Py_ssize_t count)
{
    for (Py_ssize_t i = 0; i < count; i++) {
        if (!PyModule_Check(modules[i]))
            return PyErr_Format(PyExc_TypeError, "make_immortal needs modules");
        mark(modules[i]);
        mark(PyModule_GetDict(modules[i]));
    }
    for (Py_ssize_t i = 0; i < count; i++)
        mark_namespace(PyModule_GetDict(modules[i]));
    Py_RETURN_NONE;
}

static PyMethodDef functions[] = {
    {"make_immortal", _PyCFunction_CAST(py_make_immortal), METH_FASTCALL, NULL},
    {NULL, NULL, 0, NULL},
};

int faasm_py_add_immortal(PyObject *module)
{
    return PyModule_AddFunctions(module, functions);
}
