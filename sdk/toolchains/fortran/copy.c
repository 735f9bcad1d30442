// A fast path for flang's runtime library, which copies array sections one element at a time and computes each
// address from its subscripts. Most assignments of sections, and all copies of arguments, go through the library.
#include <flang/ISO_Fortran_binding.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

// An array's first element, and the distance in bytes between elements in each dimension.
struct view {
    char *start;
    ptrdiff_t strides[CFI_MAX_RANK];
};

// With a constant size, each memcpy is one load and one store.
static inline __attribute__((always_inline)) void copy_strided(char *restrict to, ptrdiff_t to_stride,
                                                               const char *restrict from, ptrdiff_t from_stride,
                                                               size_t count, size_t size)
{
#pragma clang loop unroll_count(4)
    for (; count > 0; count--, to += to_stride, from += from_stride)
        memcpy(to, from, size);
}

static void copy_row(char *to, ptrdiff_t to_stride, const char *from, ptrdiff_t from_stride, size_t count, size_t size)
{
    if (to_stride == (ptrdiff_t)size && from_stride == to_stride && count > 8)
        memcpy(to, from, count * size);
    else if (size == 8)
        copy_strided(to, to_stride, from, from_stride, count, 8);
    else if (size == 4)
        copy_strided(to, to_stride, from, from_stride, count, 4);
    else if (size == 16)
        copy_strided(to, to_stride, from, from_stride, count, 16);
    else
        copy_strided(to, to_stride, from, from_stride, count, size);
}

// Copies between two views that do not overlap and have the shape of `array`, which is not empty.
static void copy_view(const CFI_cdesc_t *array, const struct view *to, const struct view *from)
{
    // Leading dimensions with a single element would make every row that short.
    int row = 0;
    while (row < array->rank - 1 && array->dim[row].extent == 1)
        row++;
    ptrdiff_t subscripts[CFI_MAX_RANK] = {0};
    char *target = to->start, *source = from->start;
    for (int d = row; d < array->rank;) {
        copy_row(target, to->strides[row], source, from->strides[row], array->dim[row].extent, array->elem_len);
        for (d = row + 1; d < array->rank && ++subscripts[d] == array->dim[d].extent; d++) {
            target -= (subscripts[d] - 1) * to->strides[d];
            source -= (subscripts[d] - 1) * from->strides[d];
            subscripts[d] = 0;
        }
        if (d < array->rank) {
            target += to->strides[d];
            source += from->strides[d];
        }
    }
}

// The addresses from an array's lowest byte to just beyond its highest.
struct range {
    uint64_t start, end;
};

static struct range range_of(const CFI_cdesc_t *array)
{
    struct range range = {(uintptr_t)array->base_addr, (uintptr_t)array->base_addr + array->elem_len};
    for (int d = 0; d < array->rank; d++)
        *(array->dim[d].sm < 0 ? &range.start : &range.end) += (array->dim[d].extent - 1) * array->dim[d].sm;
    return range;
}

// Assigns an array or a scalar of an intrinsic type to an allocated array of the same type and shape. Returns false for
// all other cases, which remain for the library.
bool faasm_fortran_copy(const void *to_descriptor, const void *from_descriptor)
{
    const CFI_cdesc_t *to = to_descriptor, *from = from_descriptor;
    if (to->rank == 0 || (from->rank != 0 && from->rank != to->rank) || to->base_addr == NULL ||
        from->base_addr == NULL || to->extra != 0 || to->type != from->type || to->type == CFI_type_struct ||
        to->type == CFI_type_other || to->elem_len != from->elem_len || to->elem_len == 0)
        return false;
    struct view target = {.start = to->base_addr}, source = {.start = from->base_addr}, packed;
    size_t size = to->elem_len;
    bool is_contiguous = true;
    for (int d = 0; d < to->rank; d++) {
        if (to->dim[d].extent <= 0 || (from->rank != 0 && from->dim[d].extent != to->dim[d].extent))
            return false;
        target.strides[d] = to->dim[d].sm;
        source.strides[d] = from->rank == 0 ? 0 : from->dim[d].sm;
        packed.strides[d] = size;
        is_contiguous &= target.strides[d] == packed.strides[d] && source.strides[d] == packed.strides[d];
        size *= to->dim[d].extent;
    }
    if (is_contiguous) {
        memmove(target.start, source.start, size);
        return true;
    }
    const struct range written = range_of(to), read = range_of(from);
    if (written.end <= read.start || read.end <= written.start) {
        copy_view(to, &target, &source);
        return true;
    }
    if ((packed.start = malloc(size)) == NULL)
        return false;
    copy_view(to, &packed, &source);
    copy_view(to, &target, &packed);
    free(packed.start);
    return true;
}
