// Calls of the host from many threads at once. With an argument it never ends.
#include <faasm.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#define CHECK(what) ((what) ? (void)0 : (fprintf(stderr, "line %d: %s\n", __LINE__, #what), exit(1)))

enum { THREADS = 6, ROUNDS = 50, PIPED = 300000 };

static int file, ends[2];
static pthread_barrier_t all;

static void together(void *(*run)(void *)) {
    pthread_t threads[THREADS];
    for (intptr_t i = 0; i < THREADS; i++) CHECK(!pthread_create(&threads[i], NULL, run, (void *)i));
    for (int i = 0; i < THREADS; i++) CHECK(!pthread_join(threads[i], NULL));
}

// A lock keeps threads apart, and a pointer stays valid while another thread gives the same one back.
static void *counts(void *unused) {
    for (int i = 0; i < ROUNDS; i++) {
        volatile int *count = (int *)get_state("count", NULL, 0);
        CHECK(count && lock_state_write("count") == 0);
        int before = *count;
        sched_yield();
        *count = before + 1;
        CHECK(unlock_state_write("count") == 0 && release_state((void *)count) == 0);
    }
    pthread_barrier_wait(&all);
    CHECK(lock_state_read("count") == 0);
    pthread_barrier_wait(&all);
    CHECK(unlock_state_read("count") == 0);
    return unused;
}

static void *writes_and_maps(void *number) {
    char mine = 'a' + (intptr_t)number, line[8];
    memset(line, mine, sizeof line);
    for (int i = 0; i < ROUNDS; i++) {
        CHECK(write(file, line, sizeof line) == sizeof line);
        size_t len = (1 + i % 3) << 16;
        char *mapped = mmap(NULL, len, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
        char *block = malloc(len);
        CHECK(mapped != MAP_FAILED && block && mapped[len - 1] == 0);
        memset(mapped, mine, len);
        memset(block, mine, len);
        sched_yield();
        CHECK(!memcmp(mapped, block, len) && mapped[0] == mine && !munmap(mapped, len));
        free(block);
    }
    return NULL;
}

static void *fills_pipe(void *unused) {
    static char bytes[PIPED];
    usleep(2000);
    CHECK(write(ends[1], bytes, sizeof bytes) == sizeof bytes && !close(ends[1]));
    return unused;
}

static void pipes(void) {
    pthread_t writer;
    CHECK(!pipe(ends) && !pthread_create(&writer, NULL, fills_pipe, NULL));
    CHECK(poll(&(struct pollfd){.fd = ends[0], .events = POLLIN}, 1, -1) == 1);
    char piece[5000];
    long total = 0;
    for (long count; (count = read(ends[0], piece, sizeof piece)) != 0; total += count) CHECK(count > 0);
    CHECK(total == PIPED && !pthread_join(writer, NULL) && !close(ends[0]));
}

static void *answers(void *unused) { return (void *)42; }

static int child(void) {
    pthread_t thread;
    void *answer;
    CHECK(!pthread_create(&thread, NULL, answers, NULL) && !pthread_join(thread, &answer));
    return (intptr_t)answer;
}

static void *chains(void *unused) {
    CHECK(await_call(chain_call_ptr(child, NULL, 0)) == 42);
    return unused;
}

int main(int argc, char **argv) {
    int zero = 0;
    pthread_barrier_init(&all, NULL, THREADS);
    do {
        CHECK(set_state("count", &zero, sizeof zero) == 0);
        together(counts);
        CHECK(*(int *)get_state("count", NULL, 0) == THREADS * ROUNDS);

        struct stat about;
        CHECK((file = open("lines", O_CREAT | O_TRUNC | O_WRONLY, 0644)) >= 0);
        together(writes_and_maps);
        CHECK(!fstat(file, &about) && about.st_size == THREADS * ROUNDS * 8 && !close(file));
        pipes();
    } while (argc > 1);
    together(chains);
}
