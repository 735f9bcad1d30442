// Clang 22 miscompiles this function with wide arithmetic, so the driver has to compile the file without it.
#include <stdint.h>
#include <stdio.h>

__attribute__((noinline)) int overflows(int64_t left, int64_t right)
{
    int64_t product;
    return __builtin_mul_overflow(left, right, &product);
}

int main(void)
{
    static volatile int64_t values[] = {0, -1, 3, INT32_MAX, INT64_MAX, INT64_MIN};
    for (int index = 0; index < 36; index++)
        printf("%d%c", overflows(values[index / 6], values[index % 6]), index % 6 == 5 ? '\n' : ' ');
    return 0;
}
