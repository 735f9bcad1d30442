// Fails to flush a write under a lock because of the quota, and releases the lock. Logs the size of the file as the
// next holder sees it. The argument is `unlock`, `close`, or `sync` to learn of the failure before unlocking.
// With `guard`, the lock is on another file, and the written one is closed first.
#undef NDEBUG
#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

// A background flush could otherwise store a part of the data that fits the quota.
#define ATOMIC_WRITES (O_RDWR | O_CREAT | O_APPEND)

static char data[900 << 10];

static int close_under_guard(void)
{
    const int guard = open("guard", O_RDWR | O_CREAT, 0644), file = open("guarded", ATOMIC_WRITES, 0644);
    const int unguarded = open("unguarded", ATOMIC_WRITES, 0644);
    assert(write(unguarded, data, sizeof data) == sizeof data && close(unguarded) < 0);
    assert(flock(guard, LOCK_EX) == 0 && flock(guard, LOCK_UN) == 0);
    // Only the guarded file may fail the call when it exits.
    assert(unlink("unguarded") == 0);
    assert(flock(guard, LOCK_EX) == 0 && write(file, data, sizeof data) == sizeof data && close(file) < 0);
    assert(flock(guard, LOCK_UN) < 0 && errno == EDQUOT);
    printf("size %lld\n", (long long)lseek(open("guarded", O_RDONLY), 0, SEEK_END));
    return 0;
}

int main(int argc, char **argv)
{
    memset(data, 1, sizeof data);
    if (strcmp(argv[1], "guard") == 0)
        return close_under_guard();
    char path[32];
    snprintf(path, sizeof path, "%s/file", argv[1]);
    assert(mkdir(argv[1], 0755) == 0 && mkdir("other", 0755) == 0);
    const int first = open(path, ATOMIC_WRITES, 0644), second = open(path, O_RDONLY);
    const int unrelated = open("unrelated", O_RDWR | O_CREAT, 0644), syncs = strcmp(argv[1], "sync") == 0;
    assert(flock(first, LOCK_EX) == 0 && flock(unrelated, LOCK_EX) == 0);
    assert(write(first, data, sizeof data) == sizeof data);
    assert(flock(unrelated, LOCK_UN) < 0 && lseek(second, 0, SEEK_END) == sizeof data);
    assert(!syncs || fsync(first) < 0);
    assert((strcmp(argv[1], "close") == 0 ? close(first) : flock(first, LOCK_UN)) < 0 && errno == EDQUOT);
    assert(flock(second, LOCK_EX | LOCK_NB) == 0);
    assert(syncs ? fsync(second) == 0 : fsync(second) < 0 && errno == EDQUOT);
    // A file that has lost data must not replace a complete one, unless its writer has been told.
    assert(syncs || (rename(path, "published") < 0 && errno == EDQUOT));
    assert(syncs || (link(path, "published") < 0 && errno == EDQUOT));
    assert(syncs ? rename(argv[1], "published") == 0 : rename(argv[1], "published") < 0 && errno == EDQUOT);
    assert(rename("other", "moved") == 0 && rmdir("moved") == 0);
    printf("size %lld\n", (long long)lseek(second, 0, SEEK_END));
    assert(!syncs || (pwrite(first, data, 1, 0) == 1 && fsync(first) == 0));
}
