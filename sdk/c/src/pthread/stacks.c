// Allocates each thread's stack, thread-local data and descriptor as one heap block.
//
// A stack needs no guard, because the host checks the stack pointer (see entry.S). The host also exempts stacks from
// the function's memory limit, up to an allowance. Beyond it, default stacks shrink, so that many threads still fit.
#include <stdbool.h>
#include <stddef.h>
#include <stdlib.h>

#include "../imports.h"
#include "../snapshot.h"
#include "thread.h"

#define STACK_ALIGN 16
// Added to the requested size for the libc's own calls.
#define RESERVE (32 << 10)
// The number of blocks of terminated threads that are kept for reuse.
#define MAX_SPARE 4
// Default stacks never shrink while all blocks together are smaller than this.
#define FULL_STACKS_BYTES (256u << 20)

_Static_assert(offsetof(struct __pthread, stack_top) == 0 && offsetof(struct __pthread, locals) == sizeof(void *) &&
                   offsetof(struct __pthread, stack_bottom) == 2 * sizeof(void *),
               "entry.S uses these offsets");

// Raises the function's memory limit by `bytes`. Returns 0 if the allowance for stacks is exhausted.
FAASM_IMPORT("stack_reserve") int32_t host_stack_reserve(size_t bytes);

// The size from pthread_setattr_default_np, or 0.
extern atomic_size_t __faasm_chosen_stack_size;
// The bounds of the main thread's stack, defined by the linker.
extern char __stack_low, __stack_high;

// The reduced default sizes. Each applies until the blocks that count towards the memory limit total `until` bytes.
static const struct {
    size_t stack, until;
} reduced[] = {{4 << 20, 256u << 20}, {1 << 20, 448u << 20}, {256 << 10, SIZE_MAX}};

// Protects the variables below.
static atomic_int blocks_lock;
static pthread_t spare;
// The bytes of all blocks, including spare ones, and the bytes by which the host has raised the limit.
static size_t allocated, exempt;

static uintptr_t round_up(uintptr_t value, size_t unit) { return (value + unit - 1) / unit * unit; }

static size_t locals_align(void)
{
    return __builtin_wasm_tls_align() > STACK_ALIGN ? __builtin_wasm_tls_align() : STACK_ALIGN;
}

static size_t locals_size(void) { return round_up(__builtin_wasm_tls_size(), locals_align()); }

// `stack` is 0 if the program supplies the stack.
static size_t block_size(size_t stack)
{
    return (stack != 0 ? RESERVE + stack : 0) + locals_align() + locals_size() + sizeof(struct __pthread);
}

size_t __faasm_default_stack(void)
{
    const size_t chosen = __faasm_chosen_stack_size;
    return chosen != 0 ? chosen : (size_t)(&__stack_high - &__stack_low);
}

// A terminating thread may release itself, so its block is in use until the lock is released.
void __faasm_release(pthread_t thread)
{
    // The main thread has no block.
    if (thread->memory == NULL)
        return;
    lock(&blocks_lock);
    pthread_t *last = &spare;
    for (int count = 1; *last != NULL && count < MAX_SPARE; count++)
        last = &(*last)->next_spare;
    if (*last != NULL) {
        allocated -= (*last)->size;
        free((*last)->memory);
    }
    *last = NULL;
    thread->next_spare = spare;
    spare = thread;
    unlock(&blocks_lock);
}

static char *take_spare(size_t size)
{
    for (pthread_t *link = &spare; *link != NULL; link = &(*link)->next_spare) {
        const pthread_t thread = *link;
        if (thread->size == size) {
            *link = thread->next_spare;
            return thread->memory;
        }
    }
    return NULL;
}

// Returns whether a new block of this size is exempt from the memory limit.
static bool make_exempt(size_t size)
{
    if ((uint64_t)allocated + size <= exempt)
        return true;
    if (!host_stack_reserve(size))
        return false;
    exempt += size;
    return true;
}

// The host starts each call with the function's own limit.
void faasm_restore_stacks(void)
{
    if (exempt != 0 && !host_stack_reserve(exempt))
        exempt = 0;
}

// Returns a block, or NULL. Only an exempt block is allocated once `max_counted` bytes count towards the limit.
static char *take_block(size_t size, size_t max_counted)
{
    char *block = take_spare(size);
    if (block != NULL)
        return block;
    if (!make_exempt(size) && allocated > exempt && allocated - exempt >= max_counted)
        return NULL;
    block = malloc(size);
    if (block != NULL)
        allocated += size;
    return block;
}

// Returns a block for the largest default stack that fits, and reduces `*stack` to its size.
static char *take_default_block(size_t *stack)
{
    const size_t size = block_size(*stack);
    char *block = take_spare(size);
    if (block == NULL && (allocated < FULL_STACKS_BYTES || make_exempt(size)))
        block = take_block(size, SIZE_MAX);
    for (size_t step = 0; block == NULL && step < sizeof reduced / sizeof *reduced; step++) {
        if (reduced[step].stack < *stack)
            *stack = reduced[step].stack;
        block = take_block(block_size(*stack), reduced[step].until);
    }
    return block;
}

// A block contains, in ascending order: the stack, the thread-local data, and the descriptor.
pthread_t __faasm_allocate(const struct Attributes *asked)
{
    size_t stack = asked->stack_size != 0 ? asked->stack_size : __faasm_default_stack();
    if (stack > INT32_MAX)
        return NULL;
    const bool is_supplied = asked->stack != NULL;
    const bool may_shrink = !is_supplied && asked->stack_size == 0 && __faasm_chosen_stack_size == 0;
    lock(&blocks_lock);
    char *const block =
        may_shrink ? take_default_block(&stack) : take_block(block_size(is_supplied ? 0 : stack), SIZE_MAX);
    unlock(&blocks_lock);
    if (block == NULL)
        return NULL;
    char *const locals = (char *)round_up((uintptr_t)block + (is_supplied ? 0 : RESERVE + stack), locals_align());
    const pthread_t thread = (pthread_t)(locals + locals_size());
    *thread = (struct __pthread){.stack_top = locals,
                                 .locals = locals,
                                 .stack_bottom = block,
                                 .memory = block,
                                 .size = block_size(is_supplied ? 0 : stack)};
    if (is_supplied) {
        thread->stack_bottom = asked->stack;
        thread->stack_top = (char *)((uintptr_t)(asked->stack + stack) / STACK_ALIGN * STACK_ALIGN);
    }
    return thread;
}
