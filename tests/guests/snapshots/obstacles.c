// An initialization that fails, or that leaves the resource named by LEAVE. With RELEASE, it releases that again.
#include <dirent.h>
#include <faasm.h>
#include <faasm/core.h>
#include <fcntl.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <unistd.h>

enum { LARGE = 1 << 20 };

static const char *chosen;
static bool releases;
static char *copy_of_secret;

static bool is(const char *name) { return strcmp(chosen, name) == 0; }

static void use_descriptors(void)
{
    int ends[2] = {-1, -1};
    if (is("file"))
        ends[0] = open("/model.bin", O_CREAT | O_RDWR, 0600);
    if (is("directory"))
        ends[0] = open("/", O_RDONLY | O_DIRECTORY);
    if (is("pipe"))
        pipe(ends);
    if (is("socket"))
        socketpair(AF_UNIX, SOCK_STREAM, 0, ends);
    if (is("stdin")) {
        ends[0] = dup(0);
        close(0);
        if (releases)
            dup2(ends[0], 0);
    }
    if (is("temporary")) {
        close(open("/tmp/cache", O_CREAT | O_RDWR, 0600));
        if (releases)
            unlink("/tmp/cache");
    }
    if (releases)
        close(ends[0]), close(ends[1]);
}

static void use_host_resources(void)
{
    uint64_t size = 8;
    if (is("mapping")) {
        const uint8_t *const value = get_state("weights", &size, FAASM_STATE_CREATE);
        if (releases)
            release_state(value);
    }
    if (is("lock") && lock_state_write("local") == 0 && releases)
        unlock_state_write("local");
    if (is("global lock") && lock_state_global_write("global") == 0 && releases)
        unlock_state_global_write("global");
    if (is("mmap")) {
        void *const memory = mmap(NULL, LARGE, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
        memset(memory, 1, LARGE);
        if (releases)
            munmap(memory, LARGE);
    }
    if (is("child")) {
        const int child = chain_call("plain", "sleep", 5);
        if (releases && cancel_call(child) == 0)
            await_call(child);
    }
}

static void use_libc_resources(void)
{
    if (is("timer") && alarm(600) == 0 && releases)
        alarm(0);
    if (is("signal")) {
        sigset_t set;
        sigemptyset(&set);
        sigaddset(&set, SIGUSR1);
        sigprocmask(SIG_BLOCK, &set, NULL);
        raise(SIGUSR1);
        if (releases)
            signal(SIGUSR1, SIG_IGN);
    }
    if (is("response") && !releases)
        faasm_response_header("X-Early", "1");
}

FAASM_ZYGOTE()
{
    chosen = getenv("LEAVE") != NULL ? getenv("LEAVE") : "";
    releases = getenv("RELEASE") != NULL;
    if (getenv("SECRET") != NULL)
        copy_of_secret = strdup(getenv("SECRET"));
    printf("initializing");
    fflush(stdout);
    if (is("trap"))
        abort();
    if (is("exit"))
        exit(0);
    for (volatile bool spins = is("loop"); spins;) {
    }
    if (is("data"))
        memset(copy_of_secret = malloc(4 * LARGE), 1, 4 * LARGE);
    use_descriptors();
    use_host_resources();
    use_libc_resources();
    return is("error") ? 4 : 0;
}

// Acquires and releases the resource again, which must work as it did in the initialization.
int main(void)
{
    if (strcmp((char *)read_call_input(NULL), "sleep") == 0)
        sleep(600);
    use_descriptors();
    use_host_resources();
    use_libc_resources();
    return write_call_output(chosen, strlen(chosen));
}
