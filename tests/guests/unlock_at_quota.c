// Fails to flush a write under a lock because of the quota, and releases the lock. Logs the size of the file as the
// next holder sees it. The argument is `unlock`, `close`, or `sync` to learn of the failure before unlocking.
#undef NDEBUG
#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <unistd.h>

static char data[900 << 10];

int main(int argc, char **argv)
{
    memset(data, 1, sizeof data);
    const int first = open(argv[1], O_RDWR | O_CREAT, 0644), second = open(argv[1], O_RDONLY);
    const int unrelated = open("unrelated", O_RDWR | O_CREAT, 0644), syncs = strcmp(argv[1], "sync") == 0;
    assert(flock(first, LOCK_EX) == 0 && flock(unrelated, LOCK_EX) == 0);
    assert(write(first, data, sizeof data) == sizeof data);
    assert(flock(unrelated, LOCK_UN) < 0 && lseek(second, 0, SEEK_END) == sizeof data);
    assert(!syncs || fsync(first) < 0);
    assert((strcmp(argv[1], "close") == 0 ? close(first) : flock(first, LOCK_UN)) < 0 && errno == EDQUOT);
    assert(flock(second, LOCK_EX | LOCK_NB) == 0);
    printf("size %lld\n", (long long)lseek(second, 0, SEEK_END));
    assert(!syncs || (pwrite(first, data, 1, 0) == 1 && fsync(first) == 0));
}
