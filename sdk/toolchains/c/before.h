// The C++ library expects a whole musl; this call is not in the libc for WebAssembly.
#include <errno.h>
#include <sys/types.h>

static inline ssize_t copy_file_range(int, off_t *, int, off_t *, size_t, unsigned)
{
    errno = EINVAL;
    return -1;
}
