// Asynchronous input and output.
#ifndef FAASM_POSIX_AIO_H
#define FAASM_POSIX_AIO_H

#include <fcntl.h>
#include <signal.h>
#include <sys/types.h>
#include <time.h>

#define AIO_CANCELED 0
#define AIO_NOTCANCELED 1
#define AIO_ALLDONE 2
#define LIO_READ 0
#define LIO_WRITE 1
#define LIO_NOP 2
#define LIO_WAIT 0
#define LIO_NOWAIT 1

#ifdef __cplusplus
extern "C" {
#endif

struct aiocb {
    int aio_fildes, aio_lio_opcode, aio_reqprio;
    volatile void *aio_buf;
    size_t aio_nbytes;
    struct sigevent aio_sigevent;
    off_t aio_offset;

    struct aiocb *__next;
    struct __aio_group *__group;
    int __operation, __error;
    ssize_t __result;
};

int aio_read(struct aiocb *request);
int aio_write(struct aiocb *request);
int aio_fsync(int kind, struct aiocb *request);
int aio_error(const struct aiocb *request);
ssize_t aio_return(struct aiocb *request);
int aio_cancel(int fd, struct aiocb *request);
int aio_suspend(const struct aiocb *const list[], int count, const struct timespec *timeout);
int lio_listio(int mode, struct aiocb *const list[], int count, struct sigevent *event);

#ifdef __cplusplus
}
#endif

#endif
