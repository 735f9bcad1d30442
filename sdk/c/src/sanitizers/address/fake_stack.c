// Detects the use of a function's variables after it has returned.
//
// An instrumented function asks for a frame outside the stack, and poisons it when it returns. Frames are reused in
// turn, so that they stay poisoned for a while. If there is no free one, the function uses the real stack.
#include "heap.h"

// Clang's size classes have frames of 64 bytes, 128 bytes, and so on.
#define CLASS_COUNT 11
#define MIN_FRAME_BYTES 64
// The memory for the frames of one size class, in each thread that uses it.
#define CLASS_BYTES (256 << 10)
// A deep recursion occupies all frames, and must not search them at every call.
#define MAX_PROBES 8

struct SizeClass {
    uintptr_t frames;
    // Clang's code clears the flag of a frame through the pointer in that frame's last word.
    bool *is_used;
    size_t next;
};

struct FakeStack {
    struct FakeStack *next_spare;
    struct SizeClass classes[CLASS_COUNT];
};

// Instrumented code reads this before it asks for a frame.
int __asan_option_detect_stack_use_after_return = 1;

static _Thread_local struct FakeStack *own;
// The fake stacks of the threads that have terminated.
static struct FakeStack *spare;
static Lock spare_lock;

static NEVER_INLINE bool create_class(unsigned index)
{
    if (own == NULL) {
        lock(&spare_lock);
        own = spare;
        spare = own != NULL ? own->next_spare : NULL;
        unlock(&spare_lock);
    }
    if (own == NULL) {
        own = faasm_asan_allocate_metadata(sizeof *own);
        if (own == NULL)
            return false;
        *own = (struct FakeStack){0};
    }
    if (own->classes[index].frames != 0)
        return true;
    // Variables may need any alignment up to the size of their frame.
    const size_t frame_size = (size_t)MIN_FRAME_BYTES << index;
    const size_t count = CLASS_BYTES / frame_size;
    bool *const flags = faasm_asan_allocate_metadata(count + frame_size + CLASS_BYTES);
    if (flags == NULL)
        return false;
    __builtin_memset(flags, 0, count);
    own->classes[index].frames = align_up((uintptr_t)flags + count, frame_size);
    own->classes[index].is_used = flags;
    return true;
}

ALWAYS_INLINE bool **flag_pointer(uintptr_t frame, size_t frame_size) { return (bool **)(frame + frame_size) - 1; }

ALWAYS_INLINE uintptr_t allocate_frame(unsigned index)
{
    if ((own == NULL || own->classes[index].frames == 0) && !create_class(index))
        return 0;
    struct SizeClass *const class = &own->classes[index];
    const size_t frame_size = (size_t)MIN_FRAME_BYTES << index;
    const uintptr_t stack_pointer = (uintptr_t)__builtin_frame_address(0);
    for (int probe = 0; probe < MAX_PROBES; probe++) {
        const size_t slot = class->next++ % (CLASS_BYTES / frame_size);
        const uintptr_t frame = class->frames + slot * frame_size;
        struct FrameHeader *const header = (struct FrameHeader *)frame;
        // A frame from deeper in the stack has been abandoned by a jump or an exception.
        if (class->is_used[slot] && header->stack_pointer >= stack_pointer)
            continue;
        header->stack_pointer = stack_pointer;
        class->is_used[slot] = true;
        *flag_pointer(frame, frame_size) = &class->is_used[slot];
        __builtin_memset(shadow_of(frame), 0, frame_size / GRANULE);
        return frame;
    }
    return 0;
}

// Clang's code frees the frames of the small classes itself.
#define SIZE_CLASS(index)                                                                                              \
    uintptr_t __asan_stack_malloc_##index(size_t size)                                                                 \
    {                                                                                                                  \
        (void)size;                                                                                                    \
        return allocate_frame(index);                                                                                  \
    }                                                                                                                  \
    uintptr_t __asan_stack_malloc_always_##index(size_t size) __attribute__((alias("__asan_stack_malloc_" #index)));   \
    void __asan_stack_free_##index(uintptr_t frame, size_t size)                                                       \
    {                                                                                                                  \
        faasm_asan_poison(frame, size, AFTER_RETURN);                                                                  \
        **flag_pointer(frame, MIN_FRAME_BYTES << index) = false;                                                       \
    }

SIZE_CLASS(0)
SIZE_CLASS(1)
SIZE_CLASS(2)
SIZE_CLASS(3)
SIZE_CLASS(4)
SIZE_CLASS(5)
SIZE_CLASS(6)
SIZE_CLASS(7)
SIZE_CLASS(8)
SIZE_CLASS(9)
SIZE_CLASS(10)

// ../../pthread/end.c calls this as a thread's last step, for the allocator that this runtime replaces.
void __faasm_empty_cache(void)
{
    if (own == NULL)
        return;
    for (unsigned index = 0; index < CLASS_COUNT; index++) {
        if (own->classes[index].frames != 0)
            __builtin_memset(own->classes[index].is_used, 0, CLASS_BYTES / (MIN_FRAME_BYTES << index));
    }
    lock(&spare_lock);
    own->next_spare = spare;
    spare = own;
    unlock(&spare_lock);
    own = NULL;
}
