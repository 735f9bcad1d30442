// Which thread runs which iterations of a loop, and `ordered`. Sections are loops to clang too. It passes
// the bounds, both inclusive, of a loop whose step is 1, whatever the program's is.
#include "runtime.h"

#include <string.h>

// clang's numbers for schedules. With `ordered` they are larger by ORDERED; modifiers are high bits.
enum {
    STATIC_CHUNKED = 33,
    STATIC = 34,
    DYNAMIC = 35,
    GUIDED = 36,
    RUNTIME = 37,
    STATIC_SIMD = 45,
    ORDERED = 32,
    DISTRIBUTE_CHUNKED = 91,
    DISTRIBUTE = 92,
    WITHOUT_MODIFIERS = 0xff,
};

// Iterations, counted from 0; `end` is not one of them.
typedef struct {
    uint64_t begin, end;
} range_t;

static uint64_t smaller(uint64_t a, uint64_t b) { return a < b ? a : b; }

static range_t even_share(uint64_t count, uint64_t part, uint64_t parts)
{
    const uint64_t each = count / parts, more = count % parts;
    const uint64_t begin = part * each + smaller(part, more);
    return (range_t){begin, begin + each + (part < more)};
}

static range_t nth_chunk(uint64_t count, uint64_t chunk, uint64_t n)
{
    if (count == 0 || n > (count - 1) / chunk)
        return (range_t){count, count};
    return (range_t){n * chunk, n * chunk + smaller(chunk, count - n * chunk)};
}

// The first iterations of this thread, or of this team; the program finds the others by `stride`.
static range_t static_share(int32_t schedule, uint64_t count, int64_t asked, uint64_t *stride, int32_t *last)
{
    const member_t *self = this_member();
    const team_t *team = self->team;
    schedule &= WITHOUT_MODIFIERS;
    const bool league = schedule == DISTRIBUTE || schedule == DISTRIBUTE_CHUNKED;
    const uint64_t part = (uint64_t)(league ? team->league_number : self->number);
    const uint64_t parts = (uint64_t)(league ? team->league_size : team->size);
    *stride = count;
    if (schedule == STATIC || schedule == DISTRIBUTE || count == 0) {
        const range_t range = even_share(count, part, parts);
        *last = range.begin < range.end && range.end == count;
        return range;
    }
    const uint64_t chunk = asked > 0 ? (uint64_t)asked : 1, last_chunk = (count - 1) / chunk;
    const range_t range = nth_chunk(count, chunk, part);
    // Where nobody has a second chunk, a step just past the end cannot overflow. Flang divides by it.
    *stride = last_chunk >= parts ? chunk * parts : range.begin < count ? count - range.begin : 1;
    *last = last_chunk % parts == part;
    return range;
}

void __kmpc_for_static_fini(CALLER) {}

loop_slot_t *__omp_enter_slot(member_t *self)
{
    const uint32_t number = self->loops++;
    loop_slot_t *slot = &self->team->slots[number % LOOP_SLOTS];
    const uint32_t turn = number - number % LOOP_SLOTS;
    __omp_wait(self, (wait_t){&slot->turn, ~0u, turn, .cancellable = true});
    return slot->turn == turn ? slot : NULL;
}

// The last to leave makes the slot ready for its next loop.
void __omp_leave_slot(member_t *self, loop_slot_t **held)
{
    loop_slot_t *slot = *held;
    *held = NULL;
    if (!slot || ++slot->left < (uint32_t)self->team->size)
        return;
    free(atomic_exchange(&slot->posted, NULL));
    slot->next = 0;
    slot->ordered = 0;
    slot->left = 0;
    slot->turn += LOOP_SLOTS;
    __omp_announce(self->team, &slot->turn);
}

void __omp_reset_slots(team_t *team)
{
    for (int at = 0; at < LOOP_SLOTS; at++)
        free(team->slots[at].posted);
    memset(team->slots, 0, sizeof team->slots);
}

static void begin_loop(int32_t schedule, uint64_t first, uint64_t count, int64_t chunk)
{
    const task_t *task = this_task();
    member_t *self = task->member;
    schedule &= WITHOUT_MODIFIERS;
    if (schedule >= STATIC_CHUNKED + ORDERED)
        schedule -= ORDERED;
    omp_sched_t kind = omp_sched_static;
    if (schedule == RUNTIME) {
        kind = task->controls.schedule & ~omp_sched_monotonic;
        chunk = task->controls.chunk;
    } else if (schedule == DYNAMIC || schedule == GUIDED) {
        kind = schedule == DYNAMIC ? omp_sched_dynamic : omp_sched_guided;
    } else if (schedule != STATIC_CHUNKED && schedule != STATIC_SIMD) {
        chunk = 0;
    }
    if (kind == omp_sched_auto || self->team->size == 1) {
        kind = omp_sched_static;
        chunk = 0;
    }
    if (chunk < 1)
        chunk = kind != omp_sched_static;
    // A loop that was cancelled has not come to its end.
    __omp_leave_slot(self, &self->loop.slot);
    self->loop = (loop_t){__omp_enter_slot(self), kind, first, count, (uint64_t)chunk,
                          .next_chunk = (uint64_t)self->number};
}

// A thread's share of what is left, halved so that the last ones even out.
static range_t guided_chunk(const loop_t *loop, uint64_t threads)
{
    uint64_t begin = loop->slot->next, size;
    do {
        const uint64_t left = loop->count - begin, share = left / (2 * threads);
        size = smaller(share > loop->chunk ? share : loop->chunk, left);
    } while (size && !atomic_compare_exchange_weak(&loop->slot->next, &begin, begin + size));
    return (range_t){begin, begin + size};
}

// The next iterations of this thread; none when the loop is over for it.
static range_t next_chunk(member_t *self)
{
    loop_t *loop = &self->loop;
    const uint64_t threads = (uint64_t)self->team->size, nth = loop->next_chunk;
    range_t range = {0, 0};
    if (!loop->slot)
        return range;
    if (loop->schedule == omp_sched_dynamic)
        range = nth_chunk(loop->count, loop->chunk, loop->slot->next++);
    else if (loop->schedule == omp_sched_guided)
        range = guided_chunk(loop, threads);
    else if (loop->chunk)
        range = nth_chunk(loop->count, loop->chunk, nth);
    else if (nth < threads)
        range = even_share(loop->count, nth, threads);
    loop->next_chunk += threads;
    loop->iteration = range.begin;
    if (range.begin == range.end)
        __omp_leave_slot(self, &loop->slot);
    return range;
}

void __kmpc_dispatch_deinit(CALLER) {}

void __kmpc_ordered(CALLER)
{
    member_t *self = this_member();
    const loop_t *loop = &self->loop;
    if (loop->slot)
        __omp_wait(self, (wait_t){&loop->slot->ordered, ~0u, (uint32_t)loop->iteration, .cancellable = true});
}

void __kmpc_end_ordered(CALLER)
{
    member_t *self = this_member();
    loop_t *loop = &self->loop;
    if (!loop->slot)
        return;
    loop->passed_ordered = true;
    loop->slot->ordered = (uint32_t)loop->iteration + 1;
    __omp_announce(self->team, &loop->slot->ordered);
}

// An iteration of an ordered loop that did not run the ordered part takes its turn all the same.
static void end_iteration(CALLER)
{
    loop_t *loop = &this_member()->loop;
    if (!loop->passed_ordered) {
        __kmpc_ordered(place, thread);
        __kmpc_end_ordered(place, thread);
    }
    loop->passed_ordered = false;
    loop->iteration++;
}

// For an empty loop, flang passes the unsigned bounds 0 and -1.
#define IS_EMPTY(lower, upper) ((upper) < (lower) || ((lower) == 0 && ~(upper) == 0))
#define COUNT(lower, upper) (IS_EMPTY(lower, upper) ? 0 : (uint64_t)(upper) - (uint64_t)(lower) + 1)

// The calls for one type of the loop's variable.
#define LOOPS_OF(suffix, type, signed_type)                                                        \
    void __kmpc_for_static_init_##suffix(CALLER, int32_t schedule, int32_t *last, type *lower,     \
                                         type *upper, signed_type *stride, signed_type step,       \
                                         signed_type chunk)                                        \
    {                                                                                              \
        const uint64_t first = (uint64_t)*lower, count = COUNT(*lower, *upper);                    \
        uint64_t apart;                                                                            \
        const range_t range = static_share(schedule, count, chunk, &apart, last);                  \
        if (count == 0)                                                                            \
            return;                                                                                \
        *lower = (type)(first + range.begin);                                                      \
        *upper = (type)(first + range.end - 1);                                                    \
        *stride = (signed_type)apart;                                                              \
    }                                                                                              \
                                                                                                   \
    void __kmpc_dispatch_init_##suffix(CALLER, int32_t schedule, type lower, type upper,           \
                                       signed_type step, signed_type chunk)                        \
    {                                                                                              \
        begin_loop(schedule, (uint64_t)lower, COUNT(lower, upper), chunk);                         \
    }                                                                                              \
                                                                                                   \
    int32_t __kmpc_dispatch_next_##suffix(CALLER, int32_t *last, type *lower, type *upper,         \
                                          signed_type *stride)                                     \
    {                                                                                              \
        member_t *self = this_member();                                                            \
        const range_t range = next_chunk(self);                                                    \
        if (range.begin == range.end)                                                              \
            return false;                                                                          \
        *last = range.end == self->loop.count;                                                     \
        *lower = (type)(self->loop.first + range.begin);                                           \
        *upper = (type)(self->loop.first + range.end - 1);                                         \
        *stride = 1;                                                                               \
        return true;                                                                               \
    }                                                                                              \
                                                                                                   \
    void __kmpc_dispatch_fini_##suffix(CALLER) { end_iteration(place, thread); }

LOOPS_OF(4, int32_t, int32_t)
LOOPS_OF(4u, uint32_t, int32_t)
LOOPS_OF(8, int64_t, int64_t)
LOOPS_OF(8u, uint64_t, int64_t)
