// How signals, timers and pthread_cancel interrupt blocking calls.
//
// Outside MPI, the host runs no handlers. It only ends a wait with EINTR, when the thread's interrupt flag is set, its
// interrupt deadline has passed, or its job has received a signal. The functions below bracket each blocking host call: they run the handlers, act on a
// cancellation, and decide whether the call is repeated. They do nothing in a program without signals and cancellation.
#ifndef FAASM_SRC_INTERRUPTS_H
#define FAASM_SRC_INTERRUPTS_H

#include <errno.h>
#include <signal.h>
#include <stdint.h>
#include <time.h>

// Whether SA_RESTART applies to a call. A socket's timeout option (HOST_RECEIVE_TIMEOUT, HOST_SEND_TIMEOUT) may be
// given instead, and means that it applies unless the descriptor is a socket with that timeout.
enum { FAASM_NO_RESTART = -1, FAASM_RESTART = 0 };

// Precedes a blocking host call. This is a cancellation point.
void faasm_begin_blocking(void);
// Follows it, and runs pending handlers. Returns whether to repeat the call, which is also the case if the host
// interrupted it for an event that ran no handler. Preserves errno.
int faasm_end_blocking(int was_interrupted, int fd, int restart);

// Evaluates `call`, a host call that returns a negated errno on failure, as an interruptible system call.
#define FAASM_BLOCKING(fd, restart, call)                                    \
    ({                                                                       \
        int32_t blocking_result;                                             \
        do {                                                                 \
            faasm_begin_blocking();                                          \
            blocking_result = (call);                                        \
        } while (faasm_end_blocking(blocking_result == -EINTR, fd, restart)); \
        blocking_result;                                                     \
    })

// Replace the signal mask for one wait, as ppoll does. They do nothing if `mask` is NULL, and preserve errno.
void faasm_begin_masked_wait(const sigset_t *mask, sigset_t *saved);
void faasm_end_masked_wait(const sigset_t *mask, const sigset_t *saved);

// Sends SIGPIPE to the calling thread.
void faasm_broken_pipe(void);

// Reads CLOCK_MONOTONIC. Unlike clock_gettime, it never runs a handler.
int64_t faasm_monotonic_ns(void);

// In a program without threads, sleeps until a handler or a timer's callback has run, or until the absolute time
// `until` if that is not NULL. Returns EINTR if the handler makes sem_wait fail, and otherwise 0; or ETIMEDOUT, EINVAL,
// or EDEADLK if nothing could ever end the wait.
int faasm_wait_for_handler(clockid_t clock, const struct timespec *until);

#endif
