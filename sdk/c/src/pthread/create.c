// The life of a thread: its memory, its start by the host, its end, and who waits for that.
#define _GNU_SOURCE
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "../imports.h"
#include "thread.h"

#define WEAK __attribute__((weak))
#define STACK_ALIGN 16
// Unused bytes below a stack: a thread that overflows it by less has harmed nothing when that is seen.
#define GAP (64 << 10)
// What the libc's own calls need of a stack, beside what the program has asked for.
#define RESERVE (32 << 10)
// The memory of so many threads that have ended is kept for the next ones.
#define MOST_SPARE 4
// A stream's lock has room for ids below this.
#define ID_LIMIT 0x3ffffff0

// Of the libc: scripts/setup.d/libraries.d/thread.c.
void __faasm_libc_share(void);
void __faasm_libc_begin_thread(int id);
// Each is there only if the program uses what it is for.
WEAK void __faasm_destroy_thread_locals(void);
WEAK void __faasm_destroy_keys(void);
WEAK void __faasm_abandon_mutexes(void);
WEAK void __faasm_empty_cache(void);
WEAK void *__faasm_guard_thread(void *(*run)(void *), void *argument);
WEAK int sigprocmask(int how, const sigset_t *__restrict set, sigset_t *__restrict old);

void wasi_thread_start(int id, pthread_t thread);
// Has it linked, and so exported.
__attribute__((used)) static void (*const entry)(int, pthread_t) = wasi_thread_start;

static atomic_int spare_lock;
static pthread_t spare;

static uintptr_t round_up(uintptr_t value, size_t unit) { return (value + unit - 1) / unit * unit; }

// With the lock. The thread's memory is in use until that is unlocked.
static void keep(pthread_t thread)
{
    pthread_t *place = &spare;
    for (int count = 1; *place != NULL && count < MOST_SPARE; count++)
        place = &(*place)->next_spare;
    if (*place != NULL)
        free((*place)->memory);
    *place = NULL;
    thread->next_spare = spare;
    spare = thread;
}

static void release(pthread_t thread)
{
    // The first thread has none.
    if (thread->memory == NULL)
        return;
    lock(&spare_lock);
    keep(thread);
    unlock(&spare_lock);
}

static char *take_memory(size_t size)
{
    char *memory = NULL;
    lock(&spare_lock);
    for (pthread_t *place = &spare; *place != NULL; place = &(*place)->next_spare) {
        if ((*place)->size == size) {
            memory = (*place)->memory;
            *place = (*place)->next_spare;
            break;
        }
    }
    unlock(&spare_lock);
    return memory != NULL ? memory : malloc(size);
}

// From below: a gap, the stack, the thread-local data, the thread.
static pthread_t allocate(const struct Attributes *asked)
{
    const size_t stack = asked->stack_size != 0 ? asked->stack_size : __faasm_default_stack();
    const size_t align = __builtin_wasm_tls_align() > STACK_ALIGN ? __builtin_wasm_tls_align() : STACK_ALIGN;
    const size_t locals = round_up(__builtin_wasm_tls_size(), align);
    if (stack > INT32_MAX)
        return NULL;
    const size_t below = asked->stack != NULL ? 0 : GAP + RESERVE + stack;
    const size_t size = below + align + locals + sizeof(struct __pthread);
    char *const memory = take_memory(size);
    if (memory == NULL)
        return NULL;
    char *const at = (char *)round_up((uintptr_t)memory + below, align);
    const pthread_t thread = (pthread_t)(at + locals);
    *thread = (struct __pthread){
        .stack_top = at, .locals = at, .stack_bottom = memory + GAP, .memory = memory, .size = size};
    if (asked->stack != NULL) {
        thread->stack_bottom = asked->stack;
        thread->stack_top = (char *)((uintptr_t)(asked->stack + stack) / STACK_ALIGN * STACK_ALIGN);
    }
    memset(thread->stack_bottom, 0, STACK_MARK);
    return thread;
}

// Programs tend to print the error as a number, or not to look at it.
static int lacks_memory(void)
{
    static const char text[] = "pthread_create: there is no memory for another stack: ask for smaller ones, or "
                               "upload the function with more --memory\n";
    static atomic_int told;
    if (!atomic_exchange(&told, 1))
        write(STDERR_FILENO, text, sizeof text - 1);
    return EAGAIN;
}

int pthread_create(pthread_t *__restrict into, const pthread_attr_t *__restrict attributes, void *(*run)(void *),
                   void *__restrict argument)
{
    static atomic_uint made;
    static int is_shared;
    struct Attributes asked = {0};
    if (attributes != NULL)
        memcpy(&asked, attributes, sizeof asked);
    if (!is_shared) {
        is_shared = 1;
        __faasm_libc_share();
    }
    const pthread_t thread = allocate(&asked);
    if (thread == NULL)
        return lacks_memory();
    thread->run = run;
    thread->argument = argument;
    thread->id = (int)(2 + made++ % ID_LIMIT);
    thread->state = asked.is_detached ? DETACHED : 0;
    memcpy(thread->name, __faasm_self->name, NAME_BYTES);
    if (sigprocmask != NULL)
        sigprocmask(SIG_BLOCK, NULL, &thread->first_mask);
    // The thread may look at it at once.
    *into = thread;
    __faasm_threads++;
    if (host_thread_spawn(thread) >= 0)
        return 0;
    __faasm_threads--;
    release(thread);
    return EAGAIN;
}

static void destroy_what_it_has(pthread_t self)
{
    __faasm_check_stack();
    self->cancel_state = PTHREAD_CANCEL_DISABLE;
    if (__faasm_destroy_thread_locals != NULL)
        __faasm_destroy_thread_locals();
    if (__faasm_destroy_keys != NULL)
        __faasm_destroy_keys();
    // The destructors of keys may have used some again.
    if (__faasm_destroy_thread_locals != NULL)
        __faasm_destroy_thread_locals();
    if (__faasm_abandon_mutexes != NULL)
        __faasm_abandon_mutexes();
    if (--__faasm_threads == 0)
        exit(0);
    if (__faasm_empty_cache != NULL)
        __faasm_empty_cache();
}

// Its last step gives the thread's memory to others, its stack too. WebAssembly keeps return addresses and the
// locals of these functions elsewhere, so they can still return.
static void end(pthread_t self)
{
    destroy_what_it_has(self);
    if (atomic_fetch_or(&self->state, ENDING) & DETACHED)
        release(self);
    else if (atomic_fetch_or(&self->state, ENDED) & AWAITED)
        wake(&self->state, INT_MAX);
}

void __faasm_run_thread(pthread_t self);

void __faasm_run_thread(pthread_t self)
{
    __faasm_self = self;
    __faasm_libc_begin_thread(self->id);
    if (sigprocmask != NULL)
        sigprocmask(SIG_SETMASK, &self->first_mask, NULL);
    self->result =
        __faasm_guard_thread != NULL ? __faasm_guard_thread(self->run, self->argument) : self->run(self->argument);
    end(self);
}

void pthread_exit(void *result)
{
    const pthread_t self = __faasm_self;
    self->result = result;
    self->cancel_state = PTHREAD_CANCEL_DISABLE;
    while (self->cleanups != NULL)
        _pthread_cleanup_pop(self->cleanups, 1);
    end(self);
    host_thread_exit();
}

// 0 once it has ended.
static int await_end(pthread_t thread, struct Deadline until, int (*wait)(atomic_int *, int, struct Deadline))
{
    for (int state; !((state = thread->state) & ENDED);) {
        if (__faasm_spin(&thread->state, state) ||
            !atomic_compare_exchange_strong(&thread->state, &state, state | AWAITED))
            continue;
        const int error = wait(&thread->state, state | AWAITED, until);
        if (error != 0 && error != EINTR)
            return error;
    }
    return 0;
}

int pthread_timedjoin_np(pthread_t thread, void **result, const struct timespec *until)
{
    if (thread == __faasm_self)
        return EDEADLK;
    if ((thread->state & DETACHED) || (atomic_fetch_or(&thread->state, JOINED) & JOINED))
        return EINVAL;
    const int error = await_end(thread, (struct Deadline){CLOCK_REALTIME, until}, __faasm_wait_cancellable);
    if (error != 0) {
        thread->state &= ~JOINED;
        if (error == ECANCELED)
            pthread_exit(PTHREAD_CANCELED);
        return error;
    }
    if (result != NULL)
        *result = thread->result;
    release(thread);
    return 0;
}

int pthread_join(pthread_t thread, void **result) { return pthread_timedjoin_np(thread, result, NULL); }

int pthread_tryjoin_np(pthread_t thread, void **result)
{
    return thread->state & ENDED ? pthread_join(thread, result) : EBUSY;
}

int pthread_detach(pthread_t thread)
{
    const int state = atomic_fetch_or(&thread->state, DETACHED);
    if (state & DETACHED)
        return EINVAL;
    if (state & ENDING) {
        await_end(thread, NEVER, __faasm_wait);
        release(thread);
    }
    return 0;
}
