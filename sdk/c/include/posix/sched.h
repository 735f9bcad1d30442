// What programs expect of sched.h beyond the libc's. A program has as many processors as it may run threads at once.
#ifndef FAASM_POSIX_SCHED_H
#define FAASM_POSIX_SCHED_H

#include_next <sched.h>

#include <stddef.h>
#include <string.h>
#include <sys/types.h>

#ifndef CPU_SETSIZE
#define CPU_SETSIZE 128
typedef struct cpu_set_t {
    unsigned char __bits[CPU_SETSIZE / 8];
} cpu_set_t;

#define CPU_ZERO_S(size, set) ((void)memset((set), 0, (size)))
#define CPU_SET_S(n, size, set) __faasm_cpu_assign((size_t)(n), (size), (set), 1)
#define CPU_CLR_S(n, size, set) __faasm_cpu_assign((size_t)(n), (size), (set), 0)
#define CPU_ISSET_S(n, size, set) __faasm_cpu_test((size_t)(n), (size), (set))
#define CPU_COUNT_S(size, set) __faasm_cpu_count((size), (set))
#define CPU_EQUAL_S(size, a, b) (memcmp((a), (b), (size)) == 0)
#define CPU_AND_S(size, result, a, b) __faasm_cpu_combine((size), (result), (a), (b), '&')
#define CPU_OR_S(size, result, a, b) __faasm_cpu_combine((size), (result), (a), (b), '|')
#define CPU_XOR_S(size, result, a, b) __faasm_cpu_combine((size), (result), (a), (b), '^')
#define CPU_ALLOC_SIZE(count) (((size_t)(count) + 63) / 64 * 8)
#define CPU_ALLOC(count) ((cpu_set_t *)__builtin_malloc(CPU_ALLOC_SIZE(count)))
#define CPU_FREE(set) __builtin_free(set)

#define CPU_ZERO(set) CPU_ZERO_S(sizeof(cpu_set_t), set)
#define CPU_SET(n, set) CPU_SET_S(n, sizeof(cpu_set_t), set)
#define CPU_CLR(n, set) CPU_CLR_S(n, sizeof(cpu_set_t), set)
#define CPU_ISSET(n, set) CPU_ISSET_S(n, sizeof(cpu_set_t), set)
#define CPU_COUNT(set) CPU_COUNT_S(sizeof(cpu_set_t), set)
#define CPU_EQUAL(a, b) CPU_EQUAL_S(sizeof(cpu_set_t), a, b)
#define CPU_AND(result, a, b) CPU_AND_S(sizeof(cpu_set_t), result, a, b)
#define CPU_OR(result, a, b) CPU_OR_S(sizeof(cpu_set_t), result, a, b)
#define CPU_XOR(result, a, b) CPU_XOR_S(sizeof(cpu_set_t), result, a, b)

static __inline int __faasm_cpu_test(size_t n, size_t size, const cpu_set_t *set)
{
    return n / 8 < size && (((const unsigned char *)set)[n / 8] >> n % 8 & 1);
}

static __inline void __faasm_cpu_assign(size_t n, size_t size, cpu_set_t *set, int value)
{
    if (n / 8 < size && __faasm_cpu_test(n, size, set) != value)
        ((unsigned char *)set)[n / 8] ^= (unsigned char)(1u << n % 8);
}

static __inline int __faasm_cpu_count(size_t size, const cpu_set_t *set)
{
    int count = 0;
    while (size-- > 0)
        count += __builtin_popcount(((const unsigned char *)set)[size]);
    return count;
}

static __inline void __faasm_cpu_combine(size_t size, cpu_set_t *result, const cpu_set_t *a, const cpu_set_t *b, int op)
{
    while (size-- > 0) {
        const int x = ((const unsigned char *)a)[size], y = ((const unsigned char *)b)[size];
        ((unsigned char *)result)[size] = (unsigned char)(op == '&' ? x & y : op == '|' ? x | y : x ^ y);
    }
}
#endif

#ifndef SCHED_OTHER
#define SCHED_OTHER 0
#define SCHED_FIFO 1
#define SCHED_RR 2
#define SCHED_BATCH 3
#define SCHED_IDLE 5
#endif
// Libcs without threads lack it.
#if !__has_include_next(<pthread.h>)
struct sched_param {
    int sched_priority;
};
#endif

#ifdef __cplusplus
extern "C" {
#endif

int sched_getcpu(void);
int sched_getaffinity(pid_t pid, size_t size, cpu_set_t *set);
int sched_setaffinity(pid_t pid, size_t size, const cpu_set_t *set);
int sched_get_priority_max(int policy);
int sched_get_priority_min(int policy);
int sched_getscheduler(pid_t pid);
int sched_setscheduler(pid_t pid, int policy, const struct sched_param *how);
int sched_getparam(pid_t pid, struct sched_param *how);
int sched_setparam(pid_t pid, const struct sched_param *how);
int sched_rr_get_interval(pid_t pid, struct timespec *slice);
int getcpu(unsigned *cpu, unsigned *node);

#ifdef __cplusplus
}
#endif

#endif
