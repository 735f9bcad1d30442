// How a thread begins. Only programs that make threads have this file, and so the export that threads.sh looks for.
#include <string.h>
#include <unistd.h>

#include "../imports.h"
#include "thread.h"

// A stream's lock has room for ids below this.
#define ID_LIMIT 0x3ffffff0

// Of the libc: sdk/toolchains/c/thread.c.
void __faasm_libc_share(void);
void __faasm_libc_begin_thread(int id);
// Each is there only if the program uses what it is for.
WEAK void *__faasm_guard_thread(void *(*run)(void *), void *argument);
WEAK int sigprocmask(int how, const sigset_t *__restrict set, sigset_t *__restrict old);

// std::shared_ptr reads this too: include/cxx/__memory/shared_count.h.
int __faasm_has_started_threads;

void wasi_thread_start(int id, pthread_t thread);
// Has it linked, and so exported.
__attribute__((used)) static void (*const entry)(int, pthread_t) = wasi_thread_start;

// Programs tend to print the error as a number, or not to look at it.
static int lacks_memory(void)
{
    static const char text[] = "pthread_create: out of memory for the thread's stack; use smaller stacks, or "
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
    struct Attributes asked = {0};
    if (attributes != NULL)
        memcpy(&asked, attributes, sizeof asked);
    if (!__faasm_has_started_threads) {
        __faasm_has_started_threads = 1;
        __faasm_libc_share();
    }
    const pthread_t thread = __faasm_allocate(&asked);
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
    __faasm_release(thread);
    return EAGAIN;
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
    __faasm_end(self);
}
