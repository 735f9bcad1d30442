// Creates and inspects what the HTTP API cannot. Every call starts from a snapshot.
//
//   create                    makes a hard link and a sparse file
//   inspect                   reports the secret, the links, the sparse file and the first two elements
//   overwrite PATH MIB BYTE   fills the start of a file in place
//   echo                      outputs its input, and logs a line
//   sleep                     runs for ten minutes
#include <faasm.h>
#include <faasm/core.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

static const off_t FAR = 1LL << 36;
static char remembered[64], block[1 << 20];

FAASM_ZYGOTE()
{
    snprintf(remembered, sizeof remembered, "%s", getenv("KEY") ? getenv("KEY") : "none");
    return 0;
}

static int inspect(void)
{
    struct stat first, second, sparse;
    char elements[32] = "", end[4] = "", line[256];
    if (stat("/tree/note", &first) || stat("/twin", &second) || stat("/sparse", &sparse))
        return 1;
    if (pread(open("/sparse", O_RDONLY), end, 3, FAR) != 3)
        return 2;
    if (read_appended_state("queue", 2, elements, sizeof elements - 1) < 0)
        return 3;
    const char *named = getenv("NAMED") ? getenv("NAMED") : "none";
    int length = snprintf(line, sizeof line, "%s %s links=%d same=%d %lld %s %s", remembered, named,
                          (int)first.st_nlink, first.st_ino == second.st_ino, (long long)(sparse.st_size - FAR), end, elements);
    return write_call_output(line, length);
}

static int overwrite(const char *path, int mebibytes, int byte)
{
    int file = open(path, O_WRONLY | O_CREAT, 0644);
    memset(block, byte, sizeof block);
    for (int at = 0; at < mebibytes; at++)
        if (write(file, block, sizeof block) != sizeof block)
            return 1;
    return close(file);
}

int main(int argc, char **argv)
{
    const char *mode = argc > 1 ? argv[1] : "";
    if (!strcmp(mode, "create")) {
        int file = open("/sparse", O_WRONLY | O_CREAT, 0600);
        return pwrite(file, "end", 3, FAR) != 3 || ftruncate(file, FAR + 100) || close(file) ||
               link("/tree/note", "/twin");
    }
    if (!strcmp(mode, "inspect"))
        return inspect();
    if (!strcmp(mode, "overwrite") && argc == 5)
        return overwrite(argv[2], atoi(argv[3]), argv[4][0]);
    if (!strcmp(mode, "sleep"))
        return sleep(600);
    size_t length;
    uint8_t *input = read_call_input(&length);
    puts("echoed");
    return write_call_output(input, length);
}
