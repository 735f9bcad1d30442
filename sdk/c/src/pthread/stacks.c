// The memory of a thread, and that of threads that have ended, which the next ones get.
#include <stdlib.h>
#include <string.h>

#include "thread.h"

#define STACK_ALIGN 16
// Unused bytes below a stack: a thread that overflows it by less has harmed nothing when that is seen.
#define GAP (64 << 10)
// What the libc's own calls need of a stack, beside what the program has asked for.
#define RESERVE (32 << 10)
// The memory of so many threads that have ended is kept for the next ones.
#define MOST_SPARE 4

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

void __faasm_release(pthread_t thread)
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
pthread_t __faasm_allocate(const struct Attributes *asked)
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
