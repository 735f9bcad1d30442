// qsort is stable for items of every size, and loses no item if the comparison is not an order.
#define _GNU_SOURCE
#include <stdlib.h>
#include <string.h>

#include "digest.h"

enum { MAX_COUNT = 700, MAX_SIZE = 70 };

static unsigned char storage[MAX_COUNT * MAX_SIZE + 8], *items;
static size_t count, size;
static int stray_pointers;

static int is_item(const unsigned char *pointer)
{
    return pointer >= items && pointer < items + count * size && (size_t)(pointer - items) % size == 0;
}

static int by_masked_byte(const void *left, const void *right, void *mask)
{
    stray_pointers += !is_item(left) || !is_item(right);
    return (*(const unsigned char *)left & *(int *)mask) - (*(const unsigned char *)right & *(int *)mask);
}

// A common mistake, which works with glibc.
static int is_greater(const void *left, const void *right)
{
    return *(const unsigned char *)left > *(const unsigned char *)right;
}

static int by_all_bytes(const void *left, const void *right) { return memcmp(left, right, size); }

static int at_random(const void *left, const void *right)
{
    static unsigned state;
    stray_pointers += !is_item(left) || !is_item(right);
    state = state * 1664525 + 1013904223;
    return (int)(state >> 30) - 1;
}

static void fill(void)
{
    for (size_t at = 0; at < count * size; at++)
        items[at] = (unsigned char)random_below(256);
}

static void digest_items(void)
{
    for (size_t at = 0; at < count * size; at++)
        digest(items[at]);
}

int main(void)
{
    const size_t sizes[] = {1, 2, 3, 4, 5, 7, 8, 12, 16, 24, 31, 32, 33, MAX_SIZE};
    for (size_t index = 0; index < sizeof sizes / sizeof *sizes; index++) {
        size = sizes[index];
        for (count = 0; count <= MAX_COUNT; count += count < 40 ? 1 : 73) {
            items = storage + random_below(8);
            int mask = (1 << random_below(9)) - 1;
            fill();
            qsort_r(items, count, size, by_masked_byte, &mask);
            digest_items();
            qsort(items, count, size, is_greater);
            digest_items();
            qsort(items, count, size, at_random);
            qsort(items, count, size, by_all_bytes);
            digest_items();
            unsigned char key[MAX_SIZE] = {0};
            if (count > 0 && random_below(4))
                memcpy(key, items + random_below(count) * size, size);
            const unsigned char *const found = bsearch(key, items, count, size, by_all_bytes);
            digest(found != NULL ? found - items : -1);
        }
        printf("size %zu, %d stray pointers, ", size, stray_pointers);
        print_digest("items");
    }
    return 0;
}
