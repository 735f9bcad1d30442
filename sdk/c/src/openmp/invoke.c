// Calls the body of a region. It has one argument, of a pointer's size, for each variable that the region
// takes from the function around it, and WebAssembly only calls a function by its exact type. So there is a
// call for each number of them.
#include "runtime.h"

#define LIST(...) __VA_ARGS__

// So many more of something, from the n-th on.
#define TYPE(n) , void *
#define VALUE(n) , arguments[n]
#define MORE_1(of, n) of(n)
#define MORE_2(of, n) MORE_1(of, n) MORE_1(of, n + 1)
#define MORE_4(of, n) MORE_2(of, n) MORE_2(of, n + 2)
#define MORE_8(of, n) MORE_4(of, n) MORE_4(of, n + 4)
#define MORE_16(of, n) MORE_8(of, n) MORE_8(of, n + 8)
#define MORE_32(of, n) MORE_16(of, n) MORE_16(of, n + 16)
#define MORE_64(of, n) MORE_32(of, n) MORE_32(of, n + 32)
#define LONGER(list, by, of, n) (LIST list MORE_##by(of, n))

// So many cases, from that of n arguments on, whose types and values are given.
#define CASES_1(n, types, values)                                                                  \
    case n:                                                                                        \
        ((void(*) types)body) values;                                                              \
        return;
#define CASES_2(n, t, v) CASES_1(n, t, v) CASES_1(n + 1, LONGER(t, 1, TYPE, n), LONGER(v, 1, VALUE, n))
#define CASES_4(n, t, v) CASES_2(n, t, v) CASES_2(n + 2, LONGER(t, 2, TYPE, n), LONGER(v, 2, VALUE, n))
#define CASES_8(n, t, v) CASES_4(n, t, v) CASES_4(n + 4, LONGER(t, 4, TYPE, n), LONGER(v, 4, VALUE, n))
#define CASES_16(n, t, v) CASES_8(n, t, v) CASES_8(n + 8, LONGER(t, 8, TYPE, n), LONGER(v, 8, VALUE, n))
#define CASES_32(n, t, v) CASES_16(n, t, v) CASES_16(n + 16, LONGER(t, 16, TYPE, n), LONGER(v, 16, VALUE, n))
#define CASES_64(n, t, v) CASES_32(n, t, v) CASES_32(n + 32, LONGER(t, 32, TYPE, n), LONGER(v, 32, VALUE, n))
#define CASES_128(n, t, v) CASES_64(n, t, v) CASES_64(n + 64, LONGER(t, 64, TYPE, n), LONGER(v, 64, VALUE, n))

_Static_assert(MAX_ARGUMENTS == 127, "there is a case for each number");

void __omp_invoke(body_t body, int32_t number, int count, void **arguments)
{
    int32_t thread = number;
    switch (count) {
        CASES_128(0, (int32_t *, int32_t *), (&thread, &number))
    }
}
