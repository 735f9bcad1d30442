// A program has one stack: contexts cannot be made, and calls fail with ENOSYS.
#ifndef FAASM_POSIX_UCONTEXT_H
#define FAASM_POSIX_UCONTEXT_H

#include <signal.h>

#ifdef __cplusplus
extern "C" {
#endif

int getcontext(ucontext_t *into);
int setcontext(const ucontext_t *to);
void makecontext(ucontext_t *context, void (*run)(void), int count, ...);
int swapcontext(ucontext_t *__restrict into, const ucontext_t *__restrict to);

#ifdef __cplusplus
}
#endif

#endif
