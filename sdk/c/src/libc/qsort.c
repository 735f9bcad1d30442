// qsort as a merge sort. Programs rely on two properties of glibc's, which this one shares: equal items keep their
// order, and the comparison function receives pointers into the array, the earlier item first.
//
// The outcome of a comparison is unpredictable, so no branch depends on it. Each comparison then has to wait for the
// previous one, and a merge works from both ends at once to keep the processor busy.
#define _GNU_SOURCE
#include <errno.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include "replace.h"

// Larger items are sorted through pointers, and then moved once.
#define MAX_DIRECT_SIZE 32
#define STACK_BUFFER_SIZE 1024
// Below this count, testing whether two runs are already in order costs more than it saves.
#define MIN_COUNT_FOR_ORDER_TEST 12

typedef struct {
    // Exactly one of these is set.
    int (*compare)(const void *, const void *);
    int (*compare_with)(const void *, const void *, void *);
    void *argument;
    size_t size;
    char *buffer;
} Sort;

// The sort is compiled once for each of these.
enum Layout { FOUR_BYTES, EIGHT_BYTES, ANY_SIZE, POINTERS };

typedef void Sorter(const Sort *sort, char *items, size_t count);

INLINE size_t item_size(const Sort *sort, enum Layout layout)
{
    return layout == FOUR_BYTES ? 4 : layout == EIGHT_BYTES ? 8 : layout == POINTERS ? sizeof(char *) : sort->size;
}

INLINE int is_greater(const Sort *sort, const char *left, const char *right, enum Layout layout)
{
    if (layout == POINTERS) {
        left = *(char *const *)left;
        right = *(char *const *)right;
    }
    return (LIKELY(sort->compare != NULL) ? sort->compare(left, right)
                                          : sort->compare_with(left, right, sort->argument)) > 0;
}

// Copies between `part` and twice as many bytes.
INLINE void copy_ends(char *to, const char *from, size_t size, size_t part)
{
    memcpy(to, from, part);
    memcpy(to + size - part, from + size - part, part);
}

INLINE void copy_item(char *to, const char *from, size_t size)
{
    if (__builtin_constant_p(size))
        memcpy(to, from, size);
    else if (size >= 16)
        copy_ends(to, from, size, 16);
    else if (size >= 8)
        copy_ends(to, from, size, 8);
    else if (size >= 4)
        copy_ends(to, from, size, 4);
    else if (size >= 2)
        copy_ends(to, from, size, 2);
    else
        *to = *from;
}

// Orders an item and the next one.
INLINE void sort_pair(const Sort *sort, char *pair, enum Layout layout)
{
    const size_t size = item_size(sort, layout), lesser = size & -(size_t)is_greater(sort, pair, pair + size, layout);
    char first[MAX_DIRECT_SIZE], second[MAX_DIRECT_SIZE];
    copy_item(first, pair + lesser, size);
    copy_item(second, pair + (size - lesser), size);
    copy_item(pair, first, size);
    copy_item(pair + size, second, size);
}

// Merges into the buffer from the front only. Every item is kept, whatever the comparisons return.
NOINLINE void merge_forwards(const Sort *sort, const char *items, size_t count, enum Layout layout)
{
    const size_t size = item_size(sort, layout);
    const char *const middle = items + count / 2 * size, *const end = items + count * size;
    char *to = sort->buffer;
    for (const char *left = items, *right = middle; left < middle || right < end; to += size) {
        const int takes_right = left == middle || (right < end && is_greater(sort, left, right, layout));
        const char **const from = takes_right ? &right : &left;
        memcpy(to, *from, size);
        *from += size;
    }
}

// Merges the halves of the items into the buffer. Each end takes count / 2 items, so it never leaves a half.
// Returns 0 if the two ends do not meet, which means that the comparison is not a consistent order.
INLINE int merge_from_both_ends(const Sort *sort, const char *items, size_t count, enum Layout layout)
{
    const size_t size = item_size(sort, layout), half = count / 2 * size, last = (count - 1) * size;
    // The positions in the right half follow from those in the left half and from the progress, `done`.
    const char *left = items, *left_last = items + half - size;
    const uintptr_t front_sum = 2 * (uintptr_t)items + half, back_sum = front_sum - size + last;
    for (size_t done = 0; done < half; done += size) {
        const char *const right = (const char *)(front_sum + done - (uintptr_t)left);
        const int right_is_first = is_greater(sort, left, right, layout);
        copy_item(sort->buffer + done, right_is_first ? right : left, size);
        left += size & ((size_t)right_is_first - 1);

        const char *const right_last = (const char *)(back_sum - done - (uintptr_t)left_last);
        const int left_is_last = is_greater(sort, left_last, right_last, layout);
        copy_item(sort->buffer + last - done, left_is_last ? left_last : right_last, size);
        left_last -= size & -(size_t)left_is_last;
    }
    if (count % 2 == 0)
        return left == left_last + size;
    const char *const right = (const char *)(front_sum + half - (uintptr_t)left);
    copy_item(sort->buffer + half, left == left_last ? left : right, size);
    return left == left_last || left == left_last + size;
}

// Sorts at least two items.
INLINE void merge_sort(const Sort *shared, char *items, size_t count, enum Layout layout, Sorter *recurse)
{
    // The compiler cannot know that the comparison function leaves the original unchanged.
    const Sort sort = *shared;
    const size_t size = item_size(&sort, layout);
    char *const middle = items + count / 2 * size;
    if (count <= 3) {
        sort_pair(&sort, items, layout);
        if (count == 3) {
            sort_pair(&sort, middle, layout);
            sort_pair(&sort, items, layout);
        }
        return;
    }
    if (count == 4) {
        sort_pair(&sort, items, layout);
        sort_pair(&sort, middle, layout);
    } else {
        recurse(shared, items, count / 2);
        recurse(shared, middle, count - count / 2);
    }
    if (count >= MIN_COUNT_FOR_ORDER_TEST && !is_greater(&sort, middle - size, middle, layout))
        return;
    if (UNLIKELY(!merge_from_both_ends(&sort, items, count, layout)))
        merge_forwards(shared, items, count, layout);
    memcpy(items, sort.buffer, count * size);
}

static void sort_four_bytes(const Sort *sort, char *items, size_t count)
{
    merge_sort(sort, items, count, FOUR_BYTES, sort_four_bytes);
}

static void sort_eight_bytes(const Sort *sort, char *items, size_t count)
{
    merge_sort(sort, items, count, EIGHT_BYTES, sort_eight_bytes);
}

static void sort_any_size(const Sort *sort, char *items, size_t count)
{
    merge_sort(sort, items, count, ANY_SIZE, sort_any_size);
}

static void sort_pointers(const Sort *sort, char *items, size_t count)
{
    merge_sort(sort, items, count, POINTERS, sort_pointers);
}

// The buffer has space for two pointers per item, and for one item.
static void sort_indirectly(Sort sort, char *items, size_t count)
{
    char **const sources = (char **)sort.buffer, *const saved = (char *)(sources + 2 * count);
    for (size_t at = 0; at < count; at++)
        sources[at] = items + at * sort.size;
    sort.buffer = (char *)(sources + count);
    sort_pointers(&sort, (char *)sources, count);
    // Rotates each cycle of the permutation.
    for (size_t start = 0; start < count; start++) {
        char *const first = items + start * sort.size, *to = first;
        if (sources[start] == first)
            continue;
        memcpy(saved, first, sort.size);
        for (size_t at = start;; at = (size_t)(to - items) / sort.size) {
            char *const from = sources[at];
            sources[at] = to;
            memcpy(to, from == first ? saved : from, sort.size);
            if (from == first)
                break;
            to = from;
        }
    }
}

NOINLINE void swap_items(char *left, char *right, size_t size)
{
#pragma clang loop vectorize(disable) unroll(disable)
    for (size_t at = 0; at < size; at++) {
        const char byte = left[at];
        left[at] = right[at];
        right[at] = byte;
    }
}

// For when there is no memory for a buffer. As in glibc, equal items may then change their order.
static void heap_sort(const Sort *sort, char *items, size_t count)
{
    const size_t size = sort->size;
    for (size_t unordered = count / 2; count > 1;) {
        if (unordered > 0)
            unordered--;
        else
            swap_items(items, items + --count * size, size);
        for (size_t parent = unordered, child; parent < count / 2; parent = child) {
            child = 2 * parent + 1;
            if (child + 1 < count && is_greater(sort, items + (child + 1) * size, items + child * size, ANY_SIZE))
                child++;
            if (!is_greater(sort, items + child * size, items + parent * size, ANY_SIZE))
                break;
            swap_items(items + parent * size, items + child * size, size);
        }
    }
}

static void sort_items(Sort sort, char *items, size_t count)
{
    if (count < 2 || sort.size == 0)
        return;
    const int is_direct = sort.size <= MAX_DIRECT_SIZE, saved_errno = errno;
    const size_t needed = is_direct ? count * sort.size : 2 * count * sizeof(char *) + sort.size;
    _Alignas(16) char stack_buffer[STACK_BUFFER_SIZE];
    sort.buffer = needed <= sizeof stack_buffer ? stack_buffer : malloc(needed);
    errno = saved_errno;
    if (sort.buffer == NULL)
        heap_sort(&sort, items, count);
    else if (!is_direct)
        sort_indirectly(sort, items, count);
    else if (sort.size == 4)
        sort_four_bytes(&sort, items, count);
    else if (sort.size == 8)
        sort_eight_bytes(&sort, items, count);
    else
        sort_any_size(&sort, items, count);
    if (sort.buffer != stack_buffer)
        free(sort.buffer);
}

REPLACEMENT void qsort(void *items, size_t count, size_t size, int (*compare)(const void *, const void *))
{
    sort_items((Sort){.compare = compare, .size = size}, items, count);
}

REPLACEMENT void qsort_r(void *items, size_t count, size_t size, int (*compare)(const void *, const void *, void *),
                         void *argument)
{
    sort_items((Sort){.compare_with = compare, .argument = argument, .size = size}, items, count);
}
