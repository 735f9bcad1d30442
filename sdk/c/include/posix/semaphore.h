// glibc's extension of semaphore.h.
#ifndef FAASM_POSIX_SEMAPHORE_H
#define FAASM_POSIX_SEMAPHORE_H

#include_next <semaphore.h>

#include <sys/types.h>

#ifdef __cplusplus
extern "C" {
#endif

#ifdef _GNU_SOURCE
int sem_clockwait(sem_t *__restrict semaphore, clockid_t clock, const struct timespec *__restrict until);
#endif

#ifdef __cplusplus
}
#endif

#endif
