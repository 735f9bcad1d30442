// The part of libffi's interface that Python's ctypes module uses.
//
// libffi generates machine code and has no port to WASI. Many packages import ctypes only for its data types and memory
// functions, which need no more than calls with two or three pointers. Other calls and all callbacks are rejected.
#ifndef FAASM_PYTHON_FFI_H
#define FAASM_PYTHON_FFI_H

#include <dlfcn.h>
#include <stddef.h>

#define FFI_TYPE_VOID 0
#define FFI_TYPE_FLOAT 2
#define FFI_TYPE_DOUBLE 3
#define FFI_TYPE_LONGDOUBLE 4
#define FFI_TYPE_UINT8 5
#define FFI_TYPE_SINT8 6
#define FFI_TYPE_UINT16 7
#define FFI_TYPE_SINT16 8
#define FFI_TYPE_UINT32 9
#define FFI_TYPE_SINT32 10
#define FFI_TYPE_UINT64 11
#define FFI_TYPE_SINT64 12
#define FFI_TYPE_STRUCT 13
#define FFI_TYPE_POINTER 14

typedef struct ffi_type {
    size_t size;
    unsigned short alignment;
    unsigned short type;
    struct ffi_type **elements;
} ffi_type;

extern ffi_type ffi_type_void, ffi_type_pointer, ffi_type_float, ffi_type_double, ffi_type_longdouble;
extern ffi_type ffi_type_uint8, ffi_type_uint16, ffi_type_uint32, ffi_type_uint64;
extern ffi_type ffi_type_sint8, ffi_type_sint16, ffi_type_sint32, ffi_type_sint64;

#define ffi_type_uchar ffi_type_uint8
#define ffi_type_schar ffi_type_sint8
#define ffi_type_ushort ffi_type_uint16
#define ffi_type_sshort ffi_type_sint16
#define ffi_type_uint ffi_type_uint32
#define ffi_type_sint ffi_type_sint32
#define ffi_type_ulong ffi_type_uint32
#define ffi_type_slong ffi_type_sint32

typedef unsigned long ffi_arg;
typedef enum { FFI_DEFAULT_ABI } ffi_abi;
typedef enum { FFI_OK, FFI_BAD_TYPEDEF, FFI_BAD_ABI } ffi_status;

typedef struct {
    unsigned nargs;
} ffi_cif;

typedef struct {
    char unused;
} ffi_closure;

ffi_status ffi_prep_cif(ffi_cif *cif, ffi_abi abi, unsigned nargs, ffi_type *result, ffi_type **arguments);
void ffi_call(ffi_cif *cif, void *function, void *result, void **arguments);

void *ffi_closure_alloc(size_t size, void **code);
void ffi_closure_free(void *closure);
ffi_status ffi_prep_closure(ffi_closure *closure, ffi_cif *cif, void (*handler)(ffi_cif *, void *, void **, void *),
                            void *data);

// A module that references the real dlopen can have neither threads nor a snapshot. These functions find no library and
// no symbol. Only the program itself can be opened, as ctypes does when it is imported.
#define dlopen ctypes_dlopen
#define dlsym ctypes_dlsym
#define dlclose ctypes_dlclose
#define dlerror ctypes_dlerror

void *ctypes_dlopen(const char *name, int mode);
void *ctypes_dlsym(void *library, const char *name);
int ctypes_dlclose(void *library);
char *ctypes_dlerror(void);

#endif
