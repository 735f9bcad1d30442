// Implements ffi.h.
#include "ffi.h"

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define DESCRIBE(type, code) {sizeof(type), _Alignof(type), code, NULL}

ffi_type ffi_type_void = DESCRIBE(char, FFI_TYPE_VOID);
ffi_type ffi_type_pointer = DESCRIBE(void *, FFI_TYPE_POINTER);
ffi_type ffi_type_float = DESCRIBE(float, FFI_TYPE_FLOAT);
ffi_type ffi_type_double = DESCRIBE(double, FFI_TYPE_DOUBLE);
ffi_type ffi_type_longdouble = DESCRIBE(long double, FFI_TYPE_LONGDOUBLE);
ffi_type ffi_type_uint8 = DESCRIBE(uint8_t, FFI_TYPE_UINT8);
ffi_type ffi_type_uint16 = DESCRIBE(uint16_t, FFI_TYPE_UINT16);
ffi_type ffi_type_uint32 = DESCRIBE(uint32_t, FFI_TYPE_UINT32);
ffi_type ffi_type_uint64 = DESCRIBE(uint64_t, FFI_TYPE_UINT64);
ffi_type ffi_type_sint8 = DESCRIBE(int8_t, FFI_TYPE_SINT8);
ffi_type ffi_type_sint16 = DESCRIBE(int16_t, FFI_TYPE_SINT16);
ffi_type ffi_type_sint32 = DESCRIBE(int32_t, FFI_TYPE_SINT32);
ffi_type ffi_type_sint64 = DESCRIBE(int64_t, FFI_TYPE_SINT64);

static bool is_word(const ffi_type *type) {
    return type->type == FFI_TYPE_POINTER || type->type == FFI_TYPE_UINT32 || type->type == FFI_TYPE_SINT32;
}

// Accepts the signatures of ctypes.memmove, memset, cast, string_at and wstring_at.
ffi_status ffi_prep_cif(ffi_cif *cif, ffi_abi abi, unsigned nargs, ffi_type *result, ffi_type **arguments) {
    if (abi != FFI_DEFAULT_ABI) return FFI_BAD_ABI;
    if (nargs < 2 || nargs > 3 || !is_word(result)) return FFI_BAD_TYPEDEF;
    for (unsigned i = 0; i < nargs; i++) {
        if (!is_word(arguments[i])) return FFI_BAD_TYPEDEF;
    }
    cif->nargs = nargs;
    return FFI_OK;
}

void ffi_call(ffi_cif *cif, void *function, void *result, void **arguments) {
    ffi_arg words[3], value;
    for (unsigned i = 0; i < cif->nargs; i++) memcpy(&words[i], arguments[i], sizeof(ffi_arg));
    if (cif->nargs == 2) {
        value = ((ffi_arg (*)(ffi_arg, ffi_arg))function)(words[0], words[1]);
    } else {
        value = ((ffi_arg (*)(ffi_arg, ffi_arg, ffi_arg))function)(words[0], words[1], words[2]);
    }
    memcpy(result, &value, sizeof value);
}

// ctypes would report a null result as a MemoryError, so callbacks are rejected only by ffi_prep_closure.
void *ffi_closure_alloc(size_t size, void **code) {
    *code = NULL;
    return malloc(size);
}

void ffi_closure_free(void *closure) {
    free(closure);
}

ffi_status ffi_prep_closure(ffi_closure *closure, ffi_cif *cif, void (*handler)(ffi_cif *, void *, void **, void *),
                            void *data) {
    (void)closure, (void)cif, (void)handler, (void)data;
    return FFI_BAD_ABI;
}

// The interpreter lock protects these.
static char error_message[256];
static bool has_error;

static void *fail(const char *name, const char *reason) {
    snprintf(error_message, sizeof error_message, "%.150s: %s", name, reason);
    has_error = true;
    return NULL;
}

void *ctypes_dlopen(const char *name, int mode) {
    static char program;
    (void)mode;
    return name ? fail(name, "a Python function cannot load shared libraries") : &program;
}

void *ctypes_dlsym(void *library, const char *name) {
    (void)library;
    return fail(name, "a Python function cannot look up C symbols");
}

int ctypes_dlclose(void *library) {
    (void)library;
    return 0;
}

char *ctypes_dlerror(void) {
    char *message = has_error ? error_message : NULL;
    has_error = false;
    return message;
}
