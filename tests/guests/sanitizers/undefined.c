// Each case has one error that UndefinedBehaviorSanitizer reports.
#include <limits.h>
#include <stdbool.h>

#include "cases.h"

static volatile int largest = INT_MAX;
static volatile int smallest = INT_MIN;
static volatile long long wide = LLONG_MIN;

__attribute__((nonnull)) static void needs_pointer(void *pointer) { hide(pointer); }

CASE(sum) { result = largest + 1; }
CASE(difference) { result = wide - 1; }
CASE(product) { result = largest * 2; }
CASE(negation) { result = -smallest; }
CASE(large_shift) { result = 1 << (32 + zero); }
CASE(negative_shift) { result = 1 << (zero - 1); }
CASE(shift_of_a_negative_value) { result = smallest << 1; }
CASE(overflowing_shift) { result = largest << 2; }
CASE(conversion) { result = (int)(1e20 + zero); }
CASE(null_argument) { needs_pointer(hide(NULL)); }

CASE(array_index)
{
    static struct {
        int numbers[4];
        int next;
    } record;
    result = record.numbers[4 + zero];
}

CASE(misaligned_load)
{
    static int numbers[2];
    result = *(int *)hide((char *)numbers + 1);
}

CASE(invalid_bool)
{
    static char byte = 7;
    result = *(bool *)hide(&byte);
}

CASE(array_length)
{
    char bytes[zero];
    hide(bytes);
}

CASE(repeated)
{
    for (int round = 0; round < 3; round++)
        result = largest + 2;
}

CASE(unreachable)
{
    if (zero == 0)
        __builtin_unreachable();
}

int main(int argc, char **argv) { return run_case(argc, argv); }
