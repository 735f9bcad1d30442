// The part of interrupts.h that every program has. It reaches the rest through weak references, so a program that
// uses no signals, timers or cancellation makes the same host calls as it would without this file.
#include "interrupts.h"

#include <stdlib.h>
#include <wasi/api.h>

#include "posix/network.h"
#include "posix/signals.h"

#pragma weak faasm_begin_wait
#pragma weak faasm_end_wait
#pragma weak faasm_run_handlers
#pragma weak faasm_poll_interrupts
#pragma weak faasm_set_wait_mask
#pragma weak faasm_signal_self

// Tells the host that a program without _faasm_sent_signals has no handlers, and so takes the default actions.
const char _faasm_takes_signals = 1;

// glibc buffers this much of stdout before it writes, and only a write is a cancellation point.
#define STDIO_BUFFER_BYTES 4096

// The libc calls WASI through these names. Defining them intercepts all of its calls, including those of stdio.
// It passes each argument in at least the width of a pointer. With LP64, lp64/wasi.c stands in for some of the imports.
#define INTERCEPT(name, ...)                                                                                  \
    __attribute__((import_module("wasi_snapshot_preview1"), import_name(#name))) int32_t faasm_wasi_##name(   \
        __VA_ARGS__);                                                                                         \
    int32_t __imported_wasi_snapshot_preview1_##name(__VA_ARGS__)

static int has_timeout(int fd, int restart) { return restart != FAASM_RESTART && host_socket_get(fd, restart) > 0; }

void faasm_begin_blocking(void)
{
    if (faasm_begin_wait != NULL)
        faasm_begin_wait(1);
}

int faasm_end_blocking(int was_interrupted, int fd, int restart)
{
    if (faasm_end_wait == NULL || !faasm_end_wait(was_interrupted))
        return was_interrupted && faasm_end_wait != NULL;
    const enum HandlerOutcome outcome = faasm_run_handlers();
    if (!was_interrupted || outcome == HANDLER_INTERRUPTS)
        return 0;
    return outcome == NO_HANDLER || (restart != FAASM_NO_RESTART && !has_timeout(fd, restart));
}

void faasm_begin_masked_wait(const sigset_t *mask, sigset_t *saved)
{
    if (mask != NULL && faasm_set_wait_mask != NULL)
        faasm_set_wait_mask(mask, saved);
}

void faasm_end_masked_wait(const sigset_t *mask, const sigset_t *saved)
{
    if (mask != NULL && faasm_set_wait_mask != NULL)
        faasm_set_wait_mask(saved, NULL);
}

INTERCEPT(clock_time_get, uintptr_t clock, __wasi_timestamp_t precision, __wasi_timestamp_t *time)
{
    const int32_t error = faasm_wasi_clock_time_get(clock, precision, time);
    if (faasm_poll_interrupts != NULL)
        faasm_poll_interrupts();
    return error;
}

int64_t faasm_clock_ns(clockid_t clock)
{
    const __wasi_clockid_t id = clock == CLOCK_MONOTONIC            ? __WASI_CLOCKID_MONOTONIC
                                : clock == CLOCK_REALTIME           ? __WASI_CLOCKID_REALTIME
                                : clock == CLOCK_PROCESS_CPUTIME_ID ? __WASI_CLOCKID_PROCESS_CPUTIME_ID
                                                                    : __WASI_CLOCKID_THREAD_CPUTIME_ID;
    __wasi_timestamp_t now;
    if (faasm_wasi_clock_time_get(id, 0, &now) != 0)
        __builtin_trap();
    return (int64_t)now;
}

int64_t faasm_monotonic_ns(void) { return faasm_clock_ns(CLOCK_MONOTONIC); }

INTERCEPT(sched_yield, void)
{
    const int32_t error = faasm_wasi_sched_yield();
    if (faasm_poll_interrupts != NULL)
        faasm_poll_interrupts();
    return error;
}

void faasm_yield(void) { faasm_wasi_sched_yield(); }

INTERCEPT(fd_read, intptr_t fd, const __wasi_iovec_t *buffers, size_t count, size_t *done)
{
    return -FAASM_BLOCKING(fd, HOST_RECEIVE_TIMEOUT, -faasm_wasi_fd_read(fd, buffers, count, done));
}

INTERCEPT(fd_write, intptr_t fd, const __wasi_ciovec_t *buffers, size_t count, size_t *done)
{
    static _Thread_local size_t stdio_bytes;
    // stdio always writes two buffers, and marks its own as empty only afterwards. A handler that printed at this
    // point would repeat the output, so handlers run here only if the write cannot proceed.
    const int is_stdio = count == 2;
    int32_t error = EINTR;
    if (faasm_begin_wait == NULL) {
        error = faasm_wasi_fd_write(fd, buffers, count, done);
    } else if (is_stdio) {
        const size_t before = stdio_bytes;
        stdio_bytes += buffers[0].buf_len + buffers[1].buf_len;
        faasm_begin_wait(fd != 1 || before / STDIO_BUFFER_BYTES != stdio_bytes / STDIO_BUFFER_BYTES);
        error = faasm_wasi_fd_write(fd, buffers, count, done);
        faasm_end_wait(0);
    }
    if (error == EINTR)
        error = -FAASM_BLOCKING(fd, HOST_SEND_TIMEOUT, -faasm_wasi_fd_write(fd, buffers, count, done));
    // Of the sockets, only streams raise SIGPIPE.
    if (error == EPIPE && host_socket_get(fd, HOST_TYPE) <= 0)
        faasm_broken_pipe();
    return error;
}

// The libc builds the subscriptions for each call, so they can be changed.
static void shorten_timeouts(__wasi_subscription_t *subscriptions, size_t count, uint64_t elapsed)
{
    for (size_t at = 0; at < count; at++) {
        __wasi_subscription_clock_t *const clock = &subscriptions[at].u.u.clock;
        if (subscriptions[at].u.tag == __WASI_EVENTTYPE_CLOCK && clock->flags == 0)
            clock->timeout -= elapsed < clock->timeout ? elapsed : clock->timeout;
    }
}

INTERCEPT(poll_oneoff, __wasi_subscription_t *subscriptions, __wasi_event_t *events, size_t count, size_t *done)
{
    if (faasm_begin_wait == NULL)
        return faasm_wasi_poll_oneoff(subscriptions, events, count, done);
    for (;;) {
        const int64_t start = faasm_monotonic_ns();
        faasm_begin_blocking();
        const int32_t error = faasm_wasi_poll_oneoff(subscriptions, events, count, done);
        if (!faasm_end_blocking(error == EINTR, -1, FAASM_NO_RESTART))
            return error;
        shorten_timeouts(subscriptions, count, (uint64_t)(faasm_monotonic_ns() - start));
    }
}

#ifndef FAASM_OWN_THREADS
int faasm_sleep_ns(int64_t ns)
{
    __wasi_subscription_t timer = {.u.tag = __WASI_EVENTTYPE_CLOCK};
    timer.u.u.clock = (__wasi_subscription_clock_t){.id = __WASI_CLOCKID_MONOTONIC, .timeout = (uint64_t)ns};
    __wasi_event_t event;
    size_t done;
    return faasm_wasi_poll_oneoff(&timer, &event, 1, &done) == EINTR;
}
#endif

void faasm_exit_by_signal(int number, const char *message)
{
    size_t done;
    faasm_wasi_fd_write(2, &(__wasi_ciovec_t){(const uint8_t *)message, __builtin_strlen(message)}, 1, &done);
    _Exit(128 + number);
}

void faasm_broken_pipe(void)
{
    if (faasm_signal_self == NULL)
        faasm_exit_by_signal(SIGPIPE, "Program received signal 13: Broken pipe\n");
    faasm_signal_self(SIGPIPE, SI_USER);
}
