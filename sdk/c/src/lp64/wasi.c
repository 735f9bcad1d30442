// The calls of WASI that read buffers or write sizes and pointers. The libc calls each through the name that
// LIBC_NAME gives, with every argument as wide as a pointer. interrupts.c intercepts three of them first.
#include <string.h>

#include "buffers.h"

#define IMPORT(name, ...) \
    __attribute__((import_module("wasi_snapshot_preview1"), import_name(#name))) int32_t host_##name(__VA_ARGS__)
#define LIBC_NAME(name) __imported_wasi_snapshot_preview1_##name

IMPORT(args_get, uint32_t *pointers, char *texts);
IMPORT(args_sizes_get, uint32_t *count, uint32_t *size);
IMPORT(environ_get, uint32_t *pointers, char *texts);
IMPORT(environ_sizes_get, uint32_t *count, uint32_t *size);
IMPORT(fd_pread, intptr_t fd, const struct host_buffer *, size_t count, int64_t offset, uint32_t *done);
IMPORT(fd_pwrite, intptr_t fd, const struct host_buffer *, size_t count, int64_t offset, uint32_t *done);
IMPORT(fd_read, intptr_t fd, const struct host_buffer *, size_t count, uint32_t *done);
IMPORT(fd_readdir, intptr_t fd, void *entries, size_t capacity, int64_t cookie, uint32_t *done);
IMPORT(fd_write, intptr_t fd, const struct host_buffer *, size_t count, uint32_t *done);
IMPORT(path_readlink, intptr_t fd, const char *path, size_t length, char *target, size_t capacity, uint32_t *done);
IMPORT(poll_oneoff, const void *subscriptions, void *events, size_t count, uint32_t *done);
IMPORT(sock_recv, intptr_t fd, const struct host_buffer *, size_t count, intptr_t flags, uint32_t *done, void *results);
IMPORT(sock_send, intptr_t fd, const struct host_buffer *, size_t count, intptr_t flags, uint32_t *done);

// Clears a size, and returns its lower half for the host to write.
static uint32_t *lower_half(size_t *size)
{
    memset(size, 0, sizeof *size);
    return (uint32_t *)size;
}

// The host fills the first half of the array. Widening it from the end overwrites only what has been read.
static int32_t get_strings(__typeof__(host_args_sizes_get) measure, __typeof__(host_args_get) get, char **pointers,
                           char *texts)
{
    uint32_t count;
    uint32_t size;
    int32_t error = measure(&count, &size);
    if (error == 0)
        error = get((uint32_t *)pointers, texts);
    while (error == 0 && count-- > 0) {
        uint32_t address;
        memcpy(&address, (char *)pointers + count * sizeof address, sizeof address);
        pointers[count] = (char *)(uintptr_t)address;
    }
    return error;
}

int32_t LIBC_NAME(args_get)(char **pointers, char *texts)
{
    return get_strings(host_args_sizes_get, host_args_get, pointers, texts);
}

int32_t LIBC_NAME(args_sizes_get)(size_t *count, size_t *size)
{
    return host_args_sizes_get(lower_half(count), lower_half(size));
}

int32_t LIBC_NAME(environ_get)(char **pointers, char *texts)
{
    return get_strings(host_environ_sizes_get, host_environ_get, pointers, texts);
}

int32_t LIBC_NAME(environ_sizes_get)(size_t *count, size_t *size)
{
    return host_environ_sizes_get(lower_half(count), lower_half(size));
}

int32_t LIBC_NAME(fd_readdir)(intptr_t fd, void *entries, size_t capacity, int64_t cookie, size_t *done)
{
    return host_fd_readdir(fd, entries, capacity, cookie, lower_half(done));
}

int32_t LIBC_NAME(path_readlink)(intptr_t fd, const char *path, size_t length, char *target, size_t capacity,
                                 size_t *done)
{
    return host_path_readlink(fd, path, length, target, capacity, lower_half(done));
}

int32_t faasm_wasi_poll_oneoff(const void *subscriptions, void *events, size_t count, size_t *done)
{
    return host_poll_oneoff(subscriptions, events, count, lower_half(done));
}

// The body of a function with the parameters `fd`, `buffers` and `count`. Its further arguments are the import's.
#define TRANSFER(import, ...)                                   \
    struct host_buffer narrow[buffer_capacity(count)];          \
    const int error = narrow_buffers(buffers, count, narrow);   \
    return error != 0 ? error : import(fd, narrow, count, __VA_ARGS__)

int32_t faasm_wasi_fd_read(intptr_t fd, const struct iovec *buffers, size_t count, size_t *done)
{
    TRANSFER(host_fd_read, lower_half(done));
}

int32_t faasm_wasi_fd_write(intptr_t fd, const struct iovec *buffers, size_t count, size_t *done)
{
    TRANSFER(host_fd_write, lower_half(done));
}

int32_t LIBC_NAME(fd_pread)(intptr_t fd, const struct iovec *buffers, size_t count, int64_t offset, size_t *done)
{
    TRANSFER(host_fd_pread, offset, lower_half(done));
}

int32_t LIBC_NAME(fd_pwrite)(intptr_t fd, const struct iovec *buffers, size_t count, int64_t offset, size_t *done)
{
    TRANSFER(host_fd_pwrite, offset, lower_half(done));
}

int32_t LIBC_NAME(sock_recv)(intptr_t fd, const struct iovec *buffers, size_t count, intptr_t flags, size_t *done,
                             void *results)
{
    TRANSFER(host_sock_recv, flags, lower_half(done), results);
}

int32_t LIBC_NAME(sock_send)(intptr_t fd, const struct iovec *buffers, size_t count, intptr_t flags, size_t *done)
{
    TRANSFER(host_sock_send, flags, lower_half(done));
}
