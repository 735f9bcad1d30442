// Array sections that are not contiguous. The standard applies a call's count and datatype to the
// section's elements as if they were contiguous, so MPI works on a copy. That is correct for every
// datatype and every collective, which a datatype that describes the section would not be.
//
// Only bytes that MPI has changed are copied back. The program and other operations may therefore
// write to the parts of a section that the operation does not receive, and copying back early or
// repeatedly is harmless.
#include "bindings.h"

#include <string.h>

_Static_assert(sizeof(CFI_index_t) == 8 && sizeof(CFI_cdesc_t) == 24,
               "ISO_Fortran_binding.h must have the 64-bit fields that flang generates");

struct faasm_mpi_section {
    // Must be first: pending.c converts between the two pointers.
    struct faasm_mpi_operation operation;
    struct faasm_mpi_section *next;
    char *base;
    // The section consists of runs of this many bytes, which `dimensions` arranges.
    size_t run;
    size_t size;
    int rank;
    struct {
        ptrdiff_t extent, stride;
    } dimensions[CFI_MAX_RANK];
    // For an output, the contents of `data` when it was last copied in either direction.
    char *known;
    _Alignas(max_align_t) char data[];
};

// Returns the number of leading dimensions that are contiguous, and the size of their elements.
// An empty array is contiguous. The last extent of an assumed-size array is -1.
static int contiguous_dimensions(const CFI_cdesc_t *buffer, int64_t *run)
{
    *run = (int64_t)buffer->elem_len;
    for (int i = 0; i < buffer->rank; i++)
        if (buffer->dim[i].extent == 0 || *run == 0)
            return buffer->rank;
    int count = 0;
    for (; count < buffer->rank; count++) {
        if (buffer->dim[count].sm != *run && buffer->dim[count].extent != 1)
            break;
        *run *= buffer->dim[count].extent;
    }
    return count;
}

static void copy_in(const char *restrict array, char *restrict data, size_t size)
{
    // Constant sizes, for the most common elements, avoid a call.
    if (size == 8)
        memcpy(data, array, 8);
    else if (size == 4)
        memcpy(data, array, 4);
    else
        memcpy(data, array, size);
}

static void copy_changes(char *restrict array, const char *restrict data, char *restrict known,
                         size_t size)
{
    for (size_t i = 0; i < size; i++) {
        char byte = data[i];
        if (byte != known[i])
            array[i] = known[i] = byte;
    }
}

// Visits the runs in array element order.
static void copy(struct faasm_mpi_section *section, bool is_inward)
{
    ptrdiff_t index[CFI_MAX_RANK] = {0};
    char *array = section->base;
    for (size_t at = 0; at < section->size; at += section->run) {
        if (is_inward)
            copy_in(array, section->data + at, section->run);
        else
            copy_changes(array, section->data + at, section->known + at, section->run);
        for (int i = 0; i < section->rank; i++) {
            array += section->dimensions[i].stride;
            if (++index[i] < section->dimensions[i].extent)
                break;
            array -= section->dimensions[i].stride * index[i];
            index[i] = 0;
        }
    }
}

static void load(struct faasm_mpi_section *section)
{
    copy(section, true);
    if (section->known)
        memcpy(section->known, section->data, section->size);
}

void *faasm_mpi_section(struct faasm_mpi_call *call, const CFI_cdesc_t *buffer, bool is_output)
{
    int64_t run;
    int first = contiguous_dimensions(buffer, &run);
    if (first == buffer->rank || !buffer->base_addr)
        return faasm_mpi_buffer(buffer->base_addr);
    uint64_t size = (uint64_t)run;
    for (int i = first; i < buffer->rank; i++)
        size *= (uint64_t)buffer->dim[i].extent;
    struct faasm_mpi_section *section =
        faasm_mpi_allocate(call, sizeof *section + (is_output ? 2 * size : size));
    if (!section)
        return NULL;
    *section = (struct faasm_mpi_section){
        .next = call->sections,
        .base = buffer->base_addr,
        .run = (size_t)run,
        .size = (size_t)size,
        .rank = buffer->rank - first,
        .known = is_output ? section->data + size : NULL,
    };
    for (int i = 0; i < section->rank; i++) {
        section->dimensions[i].extent = (ptrdiff_t)buffer->dim[first + i].extent;
        section->dimensions[i].stride = (ptrdiff_t)buffer->dim[first + i].sm;
    }
    load(section);
    call->sections = section;
    return section->data;
}

void *faasm_mpi_contiguous(struct faasm_mpi_call *call, const CFI_cdesc_t *buffer)
{
    int64_t run;
    if (contiguous_dimensions(buffer, &run) != buffer->rank && buffer->base_addr)
        return faasm_mpi_fail(call, MPI_ERR_BUFFER, "the array must be contiguous");
    return faasm_mpi_buffer(buffer->base_addr);
}

void faasm_mpi_load_sections(struct faasm_mpi_section *sections)
{
    for (; sections; sections = sections->next)
        load(sections);
}

void faasm_mpi_store_sections(struct faasm_mpi_section *sections)
{
    for (; sections; sections = sections->next)
        if (sections->known)
            copy(sections, false);
}

bool faasm_mpi_has_unstored_data(const struct faasm_mpi_section *sections)
{
    for (; sections; sections = sections->next)
        if (sections->known && memcmp(sections->known, sections->data, sections->size) != 0)
            return true;
    return false;
}

void faasm_mpi_finish_sections(struct faasm_mpi_section *sections)
{
    faasm_mpi_store_sections(sections);
    while (sections) {
        struct faasm_mpi_section *next = sections->next;
        free(sections);
        sections = next;
    }
}
