// The entry points of a Python function. They start the interpreter and leave the rest to the package
// `faasm._runtime`, which is in a layer and can therefore change without a new interpreter module.
#include "module.h"

#include <faasm.h>
#include <openssl/crypto.h>

// Further built-in modules, followed by a NULL entry. The build with numpy defines this.
extern struct _inittab faasm_extra_modules[] __attribute__((weak));

// The module `faasm._runtime`, and its function `run_call`.
static PyObject *runtime, *run_call;

static PyStatus configure(PyConfig *config)
{
    config->parse_argv = 0;
    config->user_site_directory = 0;
    // Layers are read-only, and already contain bytecode.
    config->write_bytecode = 0;
    config->module_search_paths_set = 1;
    PyStatus status = PyConfig_SetString(config, &config->home, L"/opt/python");
    if (!PyStatus_Exception(status))
        status = PyConfig_SetString(config, &config->executable, L"/opt/python/bin/python3");
    // Python does not derive it from a given search path. Without it, frozen modules such as `os` have no `__file__`.
    if (!PyStatus_Exception(status))
        status = PyConfig_SetString(config, &config->stdlib_dir, L"/opt/python/lib/python3.13");
    if (!PyStatus_Exception(status))
        status = PyWideStringList_Append(&config->module_search_paths, L"/opt/python/lib/python3.13");
    if (!PyStatus_Exception(status))
        status = PyWideStringList_Append(&config->module_search_paths, L"/opt/faasm");
    return status;
}

static PyStatus start_interpreter(void)
{
    PyPreConfig preconfig;
    PyPreConfig_InitPythonConfig(&preconfig);
    preconfig.utf8_mode = 1;
    // Coercion would add LC_CTYPE to the environment.
    preconfig.coerce_c_locale = 0;
    PyStatus status = Py_PreInitialize(&preconfig);
    if (PyStatus_Exception(status))
        return status;
    if (PyImport_AppendInittab("_faasm", faasm_py_create_module) != 0 ||
        (faasm_extra_modules != NULL && PyImport_ExtendInittab(faasm_extra_modules) != 0))
        return PyStatus_NoMemory();
    PyConfig config;
    PyConfig_InitPythonConfig(&config);
    status = configure(&config);
    if (!PyStatus_Exception(status))
        status = Py_InitializeFromConfig(&config);
    PyConfig_Clear(&config);
    return status;
}

// Consumes what a function of the runtime returned, which is an exit code or NULL after an exception.
static int exit_code(PyObject *result)
{
    const int code = result != NULL ? PyLong_AsInt(result) : -1;
    Py_XDECREF(result);
    if (code >= 0 || !PyErr_Occurred())
        return code;
    PyErr_Print();
    return 1;
}

// Runs once if the function has a snapshot, and otherwise at the start of every call.
int _faasm_zygote(void)
{
    // OpenSSL's exit handler would only free memory, in every call.
    OPENSSL_init_crypto(OPENSSL_INIT_NO_ATEXIT, NULL);
    const PyStatus status = start_interpreter();
    if (PyStatus_Exception(status))
        Py_ExitStatusException(status);
    runtime = PyImport_ImportModule("faasm._runtime");
    run_call = runtime != NULL ? PyObject_GetAttrString(runtime, "run_call") : NULL;
    if (run_call == NULL)
        return exit_code(NULL);
    if (!faasm_is_taking_snapshot())
        return 0;
    const int code = exit_code(PyObject_CallMethod(runtime, "prepare_snapshot", NULL));
    return code != 0 ? code : faasm_py_renew_generators();
}

int faasm_py_run_chained(void)
{
    const int code = exit_code(PyObject_CallOneArg(run_call, Py_None));
    fflush(NULL);
    return code;
}

// The interpreter is not finalised, which would take milliseconds. `run_call` does what a program can observe of that.
int main(int argc, char **argv)
{
    PyObject *arguments = PyList_New(argc);
    for (int i = 0; arguments != NULL && i < argc; i++) {
        PyObject *argument = PyUnicode_DecodeFSDefault(argv[i]);
        if (argument == NULL)
            return exit_code(NULL);
        PyList_SET_ITEM(arguments, i, argument);
    }
    return exit_code(arguments != NULL ? PyObject_CallOneArg(run_call, arguments) : NULL);
}
