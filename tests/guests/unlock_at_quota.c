// Fails to flush a write under a lock because of the quota, and releases the lock.
// Logs the size of the file as the next holder sees it. With an argument, closing releases the lock.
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
    const int first = open(argc > 1 ? "closed" : "unlocked", O_RDWR | O_CREAT, 0644);
    const int second = open(argc > 1 ? "closed" : "unlocked", O_RDONLY);
    assert(flock(first, LOCK_EX) == 0 && write(first, data, sizeof data) == sizeof data);
    assert((argc > 1 ? close(first) : flock(first, LOCK_UN)) < 0 && errno == EDQUOT);
    assert(flock(second, LOCK_EX | LOCK_NB) == 0);
    printf("size %lld\n", (long long)lseek(second, 0, SEEK_END));
}
