// The parts of the built-in module `_faasm`. src/_faasm.pyi documents its interface.
#ifndef FAASM_PYTHON_MODULE_H
#define FAASM_PYTHON_MODULE_H

#include <Python.h>
#include <faasm.h>

#define HOST_IMPORT(name) __attribute__((import_module("faasm"), import_name(name)))
HOST_IMPORT("output_size") int64_t host_output_size(int32_t call);

// Evaluates a host call that may block, while other threads run.
#define WITHOUT_GIL(statement)                                                                                        \
    do {                                                                                                              \
        Py_BEGIN_ALLOW_THREADS statement;                                                                             \
        Py_END_ALLOW_THREADS                                                                                          \
    } while (0)

PyObject *faasm_py_create_module(void);

// Each of these adds its functions to the module, and returns 0 or -1.
int faasm_py_add_state(PyObject *module);
int faasm_py_add_scheduling(PyObject *module);
int faasm_py_add_lifecycle(PyObject *module);
int faasm_py_add_actors(PyObject *module);
int faasm_py_add_supervision(PyObject *module);
int faasm_py_add_immortal(PyObject *module);

// Raises the exception for a FAASM_E* code, and returns NULL. `subject` is a key or a name, or NULL.
PyObject *faasm_py_raise(int64_t code, const char *operation, const char *subject);

// Returns None, or raises if `code` is negative.
PyObject *faasm_py_status(int64_t code, const char *operation, const char *subject);

// Returns `code`, or raises if it is negative.
PyObject *faasm_py_number(int64_t code, const char *operation, const char *subject);

// Returns uninitialized bytes for the host to fill, or raises if `size` is an error.
PyObject *faasm_py_new_bytes(int64_t size, const char *operation);

// Returns those bytes, or frees them and raises. `count` is the number that the host copied, or an error.
PyObject *faasm_py_filled(PyObject *bytes, int32_t count, const char *operation);

// The entry point of a call that `_faasm.chain(None, …)` started.
int faasm_py_run_chained(void);

// Makes the random generators of C libraries renew their state in every call that starts from the snapshot.
int faasm_py_renew_generators(void);

// Makes them renew their state now, so that an actor that was rolled back does not repeat a key or a nonce.
void faasm_py_reseed_libraries(void);

#endif
