// The compiler driver includes this to find where longs are read from files and written to them.
#include <stdio.h>

#define FAASM_WARNS                                                                               \
    __attribute__((overloadable,                                                                  \
                   diagnose_if(1, "a long has 4 bytes here, but 8 in files from most other machines; use int64_t", \
                               "warning")))

#ifdef __cplusplus
extern "C++" {
#endif

size_t fread(long *__restrict, size_t, size_t, FILE *__restrict) FAASM_WARNS;
size_t fread(unsigned long *__restrict, size_t, size_t, FILE *__restrict) FAASM_WARNS;
size_t fwrite(const long *__restrict, size_t, size_t, FILE *__restrict) FAASM_WARNS;
size_t fwrite(const unsigned long *__restrict, size_t, size_t, FILE *__restrict) FAASM_WARNS;

#ifdef __cplusplus
}
#endif
