// Looks for what earlier calls left behind, or leaves as much as it can.
//
//   look                     reports the state at the start of main; the last line is a hash of all memory
//   write SEED EXTRA ENDING  changes every kind of state, and then terminates in the given way
//
// Built with -mno-null-checks, because it also reads and writes the lowest addresses.
#include <faasm.h>
#include <faasm/core.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <unistd.h>
#include <wasi/api.h>

enum { BLOCK = 256 << 10, WASM_PAGE = 64 << 10, STACK_AREA = 4 << 20 };

__asm__(".globaltype wasm_global, i32\nwasm_global:\n");

static unsigned char data[BLOCK] = {1, 2, 3}, zeros[BLOCK], *heap;
static _Thread_local int thread_local_number;
extern uintptr_t __stack_chk_guard __attribute__((weak));

static void set_global(int value) { __asm__ volatile("local.get %0\nglobal.set wasm_global" ::"r"(value)); }

static int get_global(void)
{
    int value;
    __asm__ volatile("global.get wasm_global\nlocal.set %0" : "=r"(value));
    return value;
}

static size_t memory_size(void) { return __builtin_wasm_memory_size(0) * WASM_PAGE; }

static unsigned long long hash(uintptr_t start, size_t size)
{
    unsigned long long sum = 0;
    for (uintptr_t at = start; at < start + size; at += sizeof sum)
        sum = (sum + *(volatile unsigned long long *)at) * 0x9e3779b97f4a7c15;
    return sum;
}

FAASM_ZYGOTE()
{
    heap = malloc(BLOCK);
    for (int at = 0; at < BLOCK; at++)
        heap[at] = (unsigned char)(at % 251);
    data[5000] = zeros[70000] = 7;
    thread_local_number = 11;
    set_global(13);
    // Free heap, so that a call need not grow its memory.
    void *volatile spare = malloc(4 * BLOCK);
    free(spare);
    return 0;
}

static int look(void)
{
    // The only value that differs between calls by design.
    if (&__stack_chk_guard != NULL)
        __stack_chk_guard = 0;
    const size_t size = memory_size();
    const unsigned long long all = hash(8, size - 8);
    int on_stack;
    char directory[64], text[512];
    struct rlimit limit;
    getrlimit(RLIMIT_NOFILE, &limit);
    const int length = snprintf(text, sizeof text,
        "data %llx zeros %llx heap %llx\nglobal %d thread-local %d\nnext descriptor %d, limit %d\n"
        "temporary file %d, directory %s, variable %d, stdin %d\nstack %p size %zu hash %llx",
        hash((uintptr_t)data, BLOCK), hash((uintptr_t)zeros, BLOCK), hash((uintptr_t)heap, BLOCK), get_global(),
        thread_local_number, dup(1), (int)limit.rlim_cur, access("/tmp/left", F_OK) == 0,
        getcwd(directory, sizeof directory), getenv("LEFT") != NULL, fcntl(0, F_GETFL) >= 0, (void *)&on_stack, size, all);
    return write_call_output(text, (size_t)length);
}

// Writes to a few places of a range, or to many, or over long stretches. It uses no state of the libc.
static void scribble(unsigned *seed, uintptr_t start, size_t size)
{
    const int most = (const int[]){3, 40, 400}[rand_r(seed) % 3];
    for (int count = 1 + rand_r(seed) % most; count > 0; count--) {
        const size_t at = (size_t)rand_r(seed) % size, length = rand_r(seed) % 10 == 0 ? 100000 : 10;
        memset((void *)(start + at), 1 + rand_r(seed) % 255, length < size - at ? length : size - at);
    }
}

static void change_resources(void)
{
    int ends[2];
    if (open("/tmp/left", O_CREAT | O_WRONLY, 0600) < 0 || pipe(ends) != 0 || chdir("/tmp") != 0 ||
        setenv("LEFT", "1", 1) != 0 || setrlimit(RLIMIT_NOFILE, &(struct rlimit){4, 4}) != 0)
        exit(100);
}

static void use_more_memory(unsigned *seed, const char *extra)
{
    uint64_t size = BLOCK;
    void *added = NULL;
    if (strcmp(extra, "heap") == 0)
        added = malloc(BLOCK);
    else if (strcmp(extra, "grow") == 0)
        added = (void *)(__builtin_wasm_memory_grow(0, BLOCK / WASM_PAGE) * WASM_PAGE);
    else if (strcmp(extra, "mmap") == 0)
        added = mmap(NULL, BLOCK, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    else if (strcmp(extra, "value") == 0)
        added = get_state("mapped", &size, FAASM_STATE_CREATE);
    if (added == NULL || added == MAP_FAILED)
        exit(101);
    scribble(seed, (uintptr_t)added, BLOCK);
}

static int leave(unsigned seed, const char *extra, const char *ending)
{
    // The host writes the input, so these pages become dirty without a store by the guest.
    free(read_call_input(NULL));
    use_more_memory(&seed, extra);
    change_resources();
    close(0);
    const uintptr_t areas[] = {(uintptr_t)data, (uintptr_t)zeros, (uintptr_t)heap};
    for (int area = 0; area < 3; area++)
        scribble(&seed, areas[area], BLOCK);
    scribble(&seed, 8, STACK_AREA);
    thread_local_number++;
    set_global(17);
    const char how = ending[0];
    if (how == 'r')
        return 0;
    if (how == 'c' && (append_state("written", "+", 1) != 0 || sleep(600) == 0))
        return 102;
    // What follows needs no libc, so all memory above the stack can be destroyed. The stack pointer stays displaced.
    const uintptr_t top = (uintptr_t)&seed + WASM_PAGE;
    scribble(&seed, top, memory_size() - top);
    if (how == 'e')
        __wasi_proc_exit(5);
    for (volatile int spin = how == 'l'; spin;) {
    }
    __builtin_trap();
}

int main(int argc, char **argv) { return argc == 5 ? leave((unsigned)atoi(argv[2]), argv[3], argv[4]) : look(); }
