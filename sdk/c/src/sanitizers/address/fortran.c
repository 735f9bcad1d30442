// Checks the arrays that flang leaves to its runtime library, which is not instrumented.
#include "address.h"

#define ALLOCATABLE 2

// CFI_cdesc_t, whose header exists only if the Fortran compiler is installed.
struct Descriptor {
    char *base;
    uint64_t element_size;
    int version;
    uint8_t rank;
    int8_t type;
    uint8_t attribute;
    uint8_t extra;
    struct {
        int64_t lower_bound;
        int64_t extent;
        int64_t stride;
    } dimensions[];
};

// Of an array with gaps, only the elements at its two ends are checked.
NEVER_INLINE void faasm_asan_check_array(const struct Descriptor *array, bool is_write)
{
    int64_t lowest = 0;
    int64_t highest = 0;
    int64_t bytes = (int64_t)array->element_size;
    for (int index = 0; index < array->rank; index++) {
        const int64_t extent = array->dimensions[index].extent;
        if (extent <= 0)
            return;
        const int64_t span = (extent - 1) * array->dimensions[index].stride;
        *(span < 0 ? &lowest : &highest) += span;
        bytes *= extent;
    }
    if (array->base == NULL)
        return;
    if (highest - lowest + (int64_t)array->element_size == bytes) {
        faasm_asan_check(array->base + lowest, (size_t)bytes, is_write);
    } else {
        faasm_asan_check(array->base + lowest, (size_t)array->element_size, is_write);
        faasm_asan_check(array->base + highest, (size_t)array->element_size, is_write);
    }
}

INTERCEPTOR(void, _FortranAAssign, struct Descriptor *to, const struct Descriptor *from, const char *file, int line)
{
    faasm_asan_check_array(from, false);
    // The assignment gives an allocatable array the right size.
    if (to->attribute != ALLOCATABLE)
        faasm_asan_check_array(to, true);
    __real__FortranAAssign(to, from, file, line);
}

INTERCEPTOR(void, _FortranACopyInAssign, struct Descriptor *copy, const struct Descriptor *from, const char *file,
            int line)
{
    faasm_asan_check_array(from, false);
    __real__FortranACopyInAssign(copy, from, file, line);
}

INTERCEPTOR(bool, _FortranAioOutputDescriptor, void *statement, const struct Descriptor *array)
{
    faasm_asan_check_array(array, false);
    return __real__FortranAioOutputDescriptor(statement, array);
}

INTERCEPTOR(bool, _FortranAioInputDescriptor, void *statement, const struct Descriptor *array)
{
    faasm_asan_check_array(array, true);
    return __real__FortranAioInputDescriptor(statement, array);
}
