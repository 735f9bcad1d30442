// The idioms whose results depend on the width of `long`.
#define _GNU_SOURCE
#include <errno.h>
#include <inttypes.h>
#include <limits.h>
#include <math.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <sys/types.h>
#include <time.h>
#include <unistd.h>
#include <wchar.h>

#define TYPE_OF(type)                                                                              \
    printf("%s: %zu bytes, %s\n", #type, sizeof(type),                                             \
           _Generic((type)0, long: "long", unsigned long: "unsigned long", default: "other"))

static void types(void)
{
    TYPE_OF(size_t);
    TYPE_OF(ssize_t);
    TYPE_OF(ptrdiff_t);
    TYPE_OF(intptr_t);
    TYPE_OF(int64_t);
    TYPE_OF(uint64_t);
    TYPE_OF(int_fast32_t);
    TYPE_OF(off_t);
    TYPE_OF(time_t);
    printf("%zu %zu %d\n", sizeof(void *), sizeof(void (*)(void)), __WORDSIZE);
    printf("%ld %ld %lu %zu %zd %td\n", LONG_MIN, LONG_MAX, ULONG_MAX, SIZE_MAX, SSIZE_MAX, PTRDIFF_MIN);
    printf("%" PRId64 " %" PRIx64 " %" PRIuPTR " %jd\n", INT64_MIN, UINT64_C(1) << 63, UINTPTR_MAX, INTMAX_MAX);
}

static long sum_of(int count, ...)
{
    va_list arguments;
    va_start(arguments, count);
    long sum = 0;
    while (count-- > 0)
        sum += va_arg(arguments, long);
    va_end(arguments);
    return sum;
}

static void arithmetic(volatile long n)
{
    long sum = 0;
    unsigned long hash = 14695981039346656037UL;
    size_t random = 1;
    for (long i = 0; i < n; i++) {
        sum += i * i;
        hash = (hash ^ (unsigned long)i) * 1099511628211UL;
        random = random * 6364136223846793005UL + 1;
    }
    printf("%ld %lx %zu %ld\n", sum, hash, random, 1L << (n % 64 + 35));
    printf("%d %d %d\n", __builtin_clzl(n), __builtin_popcountl(hash), ffsl(n << 33));
    printf("%ld %ld %ld\n", lround(n * 1e7), labs(-sum), ldiv(sum, 7).quot);
    printf("%ld %" PRIu64 "\n", sum_of(3, sum, -1L, 1L << 40), (uint64_t)((unsigned __int128)hash * hash >> 64));
}

static void conversions(void)
{
    long step;
    size_t size;
    sscanf("5000000000 6000000000", "%ld %zu", &step, &size);
    printf("%ld %zu %ld %lu\n", step, size, atol("-5000000000"), strtoul("-1", NULL, 10));
    errno = 0;
    const long large = strtol("9223372036854775808", NULL, 10);
    printf("%ld %d %ld\n", large, errno == ERANGE, wcstol(L"-5000000000", NULL, 10));
    const time_t later = 5000000000;
    printf("%s", asctime(gmtime(&later)));
}

// A pointer can hold any number, as programs that pass a `long` as `void *` expect.
static int by_value(const void *a, const void *b, void *context)
{
    const long x = *(const long *)a % (long)context, y = *(const long *)b % (long)context;
    return (x > y) - (x < y);
}

static void sorting(void)
{
    long values[] = {9000000001, 5000000003, 7000000002};
    qsort_r(values, 3, sizeof *values, by_value, (void *)4999999999);
    printf("%ld %ld %ld\n", values[0], values[1], values[2]);
}

// The host fills these structures, or reads them.
static void system_calls(void)
{
    FILE *file = fopen("offsets", "w+");
    fputs("text", file);
    printf("%d", fseek(file, 5000000000, SEEK_SET));
    printf(" %ld\n", ftell(file));
    fclose(file);
    struct stat status;
    memset(&status, 0xff, sizeof status);
    printf("%d", stat("offsets", &status));
    printf(" %ld %d\n", (long)status.st_size, status.st_mtim.tv_nsec >= 0 && status.st_mtim.tv_nsec < 1000000000);
    struct timeval now;
    memset(&now, 0xff, sizeof now);
    gettimeofday(&now, NULL);
    printf("%d %d\n", now.tv_sec > 1700000000, now.tv_usec >= 0 && now.tv_usec < 1000000);
    struct rusage usage;
    memset(&usage, 0xff, sizeof usage);
    printf("%d", getrusage(RUSAGE_SELF, &usage));
    printf(" %d %d\n", usage.ru_utime.tv_usec >= 0, usage.ru_maxrss >= 0);
    char buffer[8];
    file = fopen("offsets", "r");
    printf("%zd", read(fileno(file), buffer, sizeof buffer));
    printf(" %zd\n", read(-1, buffer, sizeof buffer));
}

int main(void)
{
    types();
    arithmetic(200000);
    conversions();
    sorting();
    system_calls();
}
