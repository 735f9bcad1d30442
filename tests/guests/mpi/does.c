/* Does to files what its arguments say, each "RANK:WHAT:PATH:MORE", one after the other. */
#include <errno.h>
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/* Says what failed, as programs do, and goes on. */
static void check(int done, const char *path)
{
    if (!done)
        printf("%s: %s\n", path, strerror(errno));
}

static void fill(const char *path, long bytes)
{
    static char piece[1 << 16];
    memset(piece, 'x', sizeof piece);
    FILE *file = fopen(path, "w");
    check(file != NULL, path);
    for (; file != NULL && bytes > 0; bytes -= (long)sizeof piece)
        fwrite(piece, 1, bytes < (long)sizeof piece ? (size_t)bytes : sizeof piece, file);
    if (file != NULL)
        check(fclose(file) == 0, path);
}

static void copy(const char *from, const char *to)
{
    char text[256] = "";
    FILE *in = fopen(from, "r");
    check(in != NULL, from);
    if (in == NULL)
        return;
    const size_t length = fread(text, 1, sizeof text, in);
    fclose(in);
    FILE *out = fopen(to, "w");
    check(out != NULL, to);
    if (out != NULL)
        check(fwrite(text, 1, length, out) == length && fclose(out) == 0, to);
}

/* Appends a byte to a file that stays open. A rank has only one such file. */
static void log_byte(const char *path)
{
    static FILE *file;
    if (file == NULL)
        file = fopen(path, "w");
    check(file != NULL && fputc('x', file) != EOF && fflush(file) == 0, path);
}

/* For a minute at most. */
static void await_file(const char *path)
{
    for (int looks = 0; looks < 3000 && access(path, F_OK) != 0; looks++)
        usleep(20000);
}

int main(int argc, char **argv)
{
    int rank;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    for (int at = 1; at < argc; at++) {
        char *words[4] = {"", "", "", ""}, *rest = strdup(argv[at]), *word;
        for (int count = 0; count < 4 && (word = strsep(&rest, ":")) != NULL; count++)
            words[count] = word;
        if (atoi(words[0]) != rank)
            continue;
        if (strcmp(words[1], "write") == 0)
            fill(words[2], atol(words[3]));
        else if (strcmp(words[1], "copy") == 0)
            copy(words[2], words[3]);
        else if (strcmp(words[1], "log") == 0)
            log_byte(words[2]);
        else if (strcmp(words[1], "read") == 0)
            getchar();
        else if (strcmp(words[1], "remove") == 0)
            check(remove(words[2]) == 0, words[2]);
        else if (strcmp(words[1], "rename") == 0)
            check(rename(words[2], words[3]) == 0, words[2]);
        else if (strcmp(words[1], "mkdir") == 0)
            check(mkdir(words[2], 0777) == 0, words[2]);
        else if (strcmp(words[1], "await") == 0)
            await_file(words[2]);
        else if (strcmp(words[1], "barrier") == 0)
            MPI_Barrier(MPI_COMM_WORLD);
        else if (strcmp(words[1], "chdir") == 0)
            check(chdir(words[2]) == 0, words[2]);
        else if (strcmp(words[1], "exit") == 0)
            exit(atoi(words[2]));
        else if (strcmp(words[1], "abort") == 0)
            MPI_Abort(MPI_COMM_WORLD, atoi(words[2]));
        else if (strcmp(words[1], "trap") == 0)
            __builtin_trap();
        else if (strcmp(words[1], "hang") == 0) {
            printf("hangs\n");
            fflush(stdout);
            for (;;)
                sleep(1);
        }
    }
    MPI_Barrier(MPI_COMM_WORLD);
    MPI_Finalize();
    return 0;
}
