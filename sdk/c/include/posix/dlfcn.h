// Libraries that a program loads while it runs. faasm-cc -shared makes them.
#ifndef FAASM_POSIX_DLFCN_H
#define FAASM_POSIX_DLFCN_H

#if __has_include_next(<dlfcn.h>)
#include_next <dlfcn.h>
#else
#define RTLD_LAZY 1
#define RTLD_NOW 2
#define RTLD_NOLOAD 4
#define RTLD_LOCAL 8
#define RTLD_GLOBAL 256
#define RTLD_NODELETE 4096
#define RTLD_NEXT ((void *)-1)
#define RTLD_DEFAULT ((void *)0)
#endif
// glibc's value is that of RTLD_LOCAL here.
#ifndef RTLD_DEEPBIND
#define RTLD_DEEPBIND 16
#endif

#ifdef __cplusplus
extern "C" {
#endif

void *dlopen(const char *file, int flags);
void *dlsym(void *__restrict handle, const char *__restrict name);
int dlclose(void *handle);
char *dlerror(void);

typedef struct {
    const char *dli_fname;
    void *dli_fbase;
    const char *dli_sname;
    void *dli_saddr;
} Dl_info;
int dladdr(const void *address, Dl_info *into);

#ifdef __cplusplus
}
#endif

#endif
