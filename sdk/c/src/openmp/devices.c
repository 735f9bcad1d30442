// Devices: the host is the only one, and clang runs `target` regions on it.
#include "runtime.h"

#include <errno.h>
#include <limits.h>
#include <string.h>

// The host's number is that of the other devices.
enum { HOST = 0 };

static bool is_host(int device) { return device == HOST || device == omp_initial_device; }

int omp_get_num_devices(void) { return HOST; }
int omp_get_device_num(void) { return HOST; }
int omp_get_initial_device(void) { return HOST; }
int omp_is_initial_device(void) { return true; }
int omp_get_default_device(void) { return this_task()->controls.device; }
void omp_set_default_device(int device) { this_task()->controls.device = device; }

int omp_pause_resource(omp_pause_resource_t kind, int device)
{
    return is_host(device) ? omp_pause_resource_all(kind) : -1;
}

void *omp_target_alloc(size_t size, int device) { return is_host(device) && size ? malloc(size) : NULL; }

void omp_target_free(void *memory, int device)
{
    if (is_host(device))
        free(memory);
}

int omp_target_is_present(const void *memory, int device) { return is_host(device); }
int omp_target_is_accessible(const void *memory, size_t size, int device) { return is_host(device); }
void *omp_get_mapped_ptr(const void *memory, int device) { return is_host(device) ? (void *)memory : NULL; }

// The host's memory cannot stand for other memory of the host.
int omp_target_associate_ptr(const void *host, const void *memory, size_t size, size_t offset, int device)
{
    return EINVAL;
}

int omp_target_disassociate_ptr(const void *host, int device) { return EINVAL; }

int omp_target_memcpy(void *to, const void *from, size_t size, size_t to_offset, size_t from_offset,
                      int to_device, int from_device)
{
    if (!is_host(to_device) || !is_host(from_device))
        return EINVAL;
    memmove((char *)to + to_offset, (const char *)from + from_offset, size);
    return 0;
}

int omp_target_memcpy_rect(void *to, const void *from, size_t element, int dimensions,
                           const size_t *volume, const size_t *to_offsets,
                           const size_t *from_offsets, const size_t *to_lengths,
                           const size_t *from_lengths, int to_device, int from_device)
{
    // That asks how many dimensions there may be.
    if (!to && !from)
        return INT_MAX;
    if (!to || !from || dimensions < 1 || !is_host(to_device) || !is_host(from_device))
        return EINVAL;
    if (dimensions == 1)
        return omp_target_memcpy(to, from, *volume * element, *to_offsets * element,
                                 *from_offsets * element, HOST, HOST);
    size_t to_slice = element, from_slice = element;
    for (int at = 1; at < dimensions; at++) {
        to_slice *= to_lengths[at];
        from_slice *= from_lengths[at];
    }
    for (size_t slice = 0; slice < *volume; slice++)
        omp_target_memcpy_rect((char *)to + (*to_offsets + slice) * to_slice,
                               (const char *)from + (*from_offsets + slice) * from_slice, element,
                               dimensions - 1, volume + 1, to_offsets + 1, from_offsets + 1,
                               to_lengths + 1, from_lengths + 1, HOST, HOST);
    return 0;
}
