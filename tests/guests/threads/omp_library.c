// Cancellation, and the functions of <omp.h> that no other part needs.
#include "omp_check.h"

#include <stdint.h>
#include <string.h>

// With OMP_CANCELLATION each construct ends early; without it `cancel` does nothing.
void cancellation(void)
{
    const int cancels = omp_get_cancellation(), threads = omp_get_max_threads();
    for (int round = 0; round < 3; round++) {
        int passed = 0, iterations = 0, afterwards = 0, tasks = 0;
#pragma omp parallel
        {
            if (omp_get_thread_num() == threads - 1) {
                nap();
#pragma omp cancel parallel
            }
#pragma omp barrier
            bump(&passed);
        }
        CHECK(passed == (cancels ? 0 : threads));
#pragma omp parallel
        {
#pragma omp for schedule(dynamic)
            for (int i = 0; i < 3000; i++) {
                bump(&iterations);
#pragma omp cancel for if (i == 3)
                if (cancels)
                    nap();
#pragma omp cancellation point for
            }
            for (int loop = 0; loop < 20; loop++) {
#pragma omp for schedule(dynamic)
                for (int i = 0; i < 10; i++) {
#pragma omp cancel for if (i < 0)
#pragma omp cancellation point for
                    bump(&afterwards);
                }
            }
#pragma omp single
#pragma omp taskgroup
            for (int task = 0; task < 100; task++) {
#pragma omp task depend(inout : tasks)
                {
                    tasks++;
#pragma omp cancel taskgroup if (task == 9)
                }
            }
        }
        CHECK((iterations < 3000) == cancels && afterwards == 200 && tasks == (cancels ? 10 : 100));
    }
}

static void allocators(void)
{
    omp_alloctrait_t traits[] = {
        {omp_atk_alignment, 256}, {omp_atk_pool_size, 4000}, {omp_atk_fallback, omp_atv_null_fb}};
    const omp_allocator_handle_t pool = omp_init_allocator(omp_default_mem_space, 3, traits);
    char *first = omp_calloc(3, 1000, pool);
    CHECK(first && (uintptr_t)first % 256 == 0 && first[2999] == 0 && !omp_alloc(3000, pool));
    first[5] = 5;
    char *moved = omp_realloc(first, 9000, omp_default_mem_alloc, pool);
    CHECK(moved && moved[5] == 5);
    omp_free(moved, omp_null_allocator);
    omp_set_default_allocator(pool);
    CHECK((first = omp_alloc(3000, omp_null_allocator)) && !omp_alloc(3000, omp_null_allocator));
    omp_free(first, pool);
    omp_set_default_allocator(omp_default_mem_alloc);
    int own = 4;
#pragma omp parallel firstprivate(own) allocate(pool : own) num_threads(2)
    {
        volatile uintptr_t address = (uintptr_t)&own;
        CHECK(own == 4 && address % 256 == 0);
    }
    omp_destroy_allocator(pool);
}

static void devices(void)
{
    const int host = omp_get_initial_device();
    CHECK(omp_get_num_devices() == 0 && omp_is_initial_device() && omp_get_device_num() == host);
    int from[3][4] = {{0, 1, 2, 3}, {4, 5, 6, 7}, {8, 9, 10, 11}};
    int *to = omp_target_alloc(4 * sizeof(int), host);
    const size_t volume[] = {2, 2}, origin[] = {0, 0}, offsets[] = {1, 2}, lengths[] = {3, 4};
    CHECK(omp_target_memcpy_rect(to, from, sizeof(int), 2, volume, origin, offsets, volume, lengths, host, host) == 0);
    CHECK(to[0] == 6 && to[1] == 7 && to[2] == 10 && to[3] == 11);
    CHECK(omp_target_memcpy(to, from, 4, 0, 0, host + 1, host) != 0);
    omp_target_free(to, host);
}

static void affinity(void)
{
    omp_set_affinity_format("%0.3n/%{num_threads} %3L|%.2a%%");
#pragma omp parallel num_threads(2)
#pragma omp masked filter(1)
    {
        char text[32];
        CHECK(omp_capture_affinity(text, sizeof text, NULL) == 13 && strcmp(text, "001/2 1  | 0%") == 0);
        CHECK(omp_capture_affinity(text, 3, "thread %n") == 8 && strcmp(text, "th") == 0);
    }
}

void library(void)
{
    CHECK(omp_get_num_threads() == 1 && omp_get_level() == 0 && !omp_in_parallel() && !omp_in_final());
    CHECK(omp_get_max_threads() == omp_get_num_procs() && omp_get_proc_bind() == omp_proc_bind_false);
    const double begun = omp_get_wtime();
    nap();
    CHECK(omp_get_wtime() - begun >= 0.0002 && omp_get_wtick() > 0);
    omp_set_dynamic(1);
#pragma omp parallel num_threads(500)
    CHECK(omp_get_dynamic() && omp_get_num_threads() <= omp_get_num_procs());
    omp_set_dynamic(0);
    allocators();
    devices();
    affinity();
}
