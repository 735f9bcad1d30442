// Each case has one error that AddressSanitizer reports.
#include <alloca.h>
#include <stdlib.h>

#include "cases.h"

int table[10];

static int *ten_ints(void) { return hide(malloc(10 * sizeof(int))); }
static char *eight_bytes(void) { return hide(malloc(8)); }
static char *unterminated(void) { return memset(eight_bytes(), 'x', 8 + zero); }
static const char *long_text(void) { return hide("twelve bytes"); }

CASE(heap_overflow) { ten_ints()[10] = 1; }
CASE(heap_underflow) { result = ten_ints()[-1]; }
CASE(partial_granule) { result = ((char *)hide(malloc(13)))[13]; }
CASE(large_block) { ((double *)hide(calloc(1 << 20, sizeof(double))))[(1 << 20) + 100] = 1; }
CASE(aligned_block) { result = ((char *)hide(aligned_alloc(256, 512)))[512]; }
CASE(global_overflow) { ((int *)hide(table))[10] = 1; }
CASE(free_of_the_middle) { free(hide(ten_ints() + 4)); }
CASE(free_of_a_global) { free(hide(table)); }
CASE(excessive_size) { hide(malloc(-1 + zero)); }

CASE(use_after_free)
{
    int *block = ten_ints();
    free(hide(block));
    // The quarantine keeps these from reusing the block.
    for (int round = 0; round < 1000; round++)
        free(ten_ints());
    result = block[2];
}

CASE(use_after_realloc)
{
    int *block = ten_ints();
    hide(realloc(hide(block), 44));
    block[0] = 1;
}

CASE(double_free)
{
    int *block = ten_ints();
    free(hide(block));
    free(block);
}

CASE(stack_overflow)
{
    int before[3];
    int numbers[5];
    hide(before);
    ((int *)hide(numbers))[5] = 1;
}

CASE(use_after_scope)
{
    int *pointer;
    {
        int inner = 1;
        pointer = hide(&inner);
    }
    result = *pointer;
}

__attribute__((noinline)) static int *address_of_local(void)
{
    int local[3];
    return hide(local);
}

CASE(use_after_return) { address_of_local()[1] = 1; }

CASE(variable_length_array)
{
    char bytes[10 + zero];
    ((char *)hide(bytes))[10] = 1;
}

CASE(stack_allocation) { result = ((char *)hide(alloca(32 + zero)))[32]; }
CASE(in_memcpy) { memcpy(eight_bytes(), long_text(), 9 + zero); }
CASE(in_memmove) { memmove(ten_ints(), eight_bytes(), 12 + zero); }
CASE(in_memset) { memset(ten_ints(), 0, 41 + zero); }
CASE(in_memcmp) { result = memcmp(unterminated(), ten_ints(), 9 + zero); }
CASE(negative_size) { memset(ten_ints(), 0, -1 + zero); }
CASE(in_strcpy) { strcpy(eight_bytes(), long_text()); }
CASE(in_strncpy) { strncpy(eight_bytes(), long_text(), 10 + zero); }
CASE(in_strcat) { strcat(hide(calloc(1, 8)), long_text()); }
CASE(in_strlen) { result = strlen(unterminated()); }
CASE(in_strdup) { hide(strdup(unterminated())); }
CASE(in_printf) { printf("%s!\n", unterminated()); }
CASE(in_sprintf) { sprintf(eight_bytes(), "%d", 123456789 + zero); }
CASE(in_sscanf) { sscanf("1 overlonger", "%*d %s", eight_bytes()); }
CASE(in_sscanf_of_a_number) { sscanf("1.5", "%lf", (double *)hide(malloc(sizeof(float)))); }
CASE(in_fwrite) { fwrite(eight_bytes(), 1, 9 + zero, fmemopen(ten_ints(), 40, "w")); }
CASE(in_fread) { result = fread(eight_bytes(), 1, 100, fmemopen((char *)long_text(), 12, "r")); }
CASE(in_fgets) { hide(fgets(eight_bytes(), 100, fmemopen((char *)long_text(), 12, "r"))); }

CASE(overlapping_copy)
{
    int *block = ten_ints();
    memcpy(hide(block), block + 1, 8 + zero);
}

int main(int argc, char **argv) { return run_case(argc, argv); }
