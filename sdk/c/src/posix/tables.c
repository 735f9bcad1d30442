// Tables of file systems, one a line, and what is asked of terminals.
#include <errno.h>
#include <fcntl.h>
#include <mntent.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>

#include "network.h"

int plain_ioctl(int fd, int request, ...) __asm__("ioctl");

int ioctl(int fd, int request, ...)
{
    va_list arguments;
    va_start(arguments, request);
    // The list is a null pointer if the caller passes no further argument.
    void *argument = arguments != NULL ? va_arg(arguments, void *) : NULL;
    va_end(arguments);
    // The libc's FIONREAD handles pipes and files, but reports 0 for every socket.
    const int64_t unread = request == FIONREAD ? host_socket_get(fd, HOST_READABLE_BYTES) : -ENOTSOCK;
    if (unread >= 0) {
        *(int *)argument = (int)unread;
        return 0;
    }
    if (unread != -ENOTSOCK) {
        errno = (int)-unread;
        return -1;
    }
    if (request == FIONREAD || request == FIONBIO)
        return plain_ioctl(fd, request, argument);
    if (fcntl(fd, F_GETFD) >= 0)
        errno = ENOTTY;
    return -1;
}

FILE *setmntent(const char *path, const char *mode) { return fopen(path, mode); }

int endmntent(FILE *table)
{
    if (table != NULL)
        fclose(table);
    return 1;
}

// The next word of a line, with blanks that were written as \040 and the like.
static char *word(char **line)
{
    *line += strspn(*line, " \t");
    char *begin = *line, *to = begin;
    while (**line != '\0' && strchr(" \t\n", **line) == NULL) {
        char *at = *line;
        int octal = at[0] == '\\' && strspn(at + 1, "01234567") >= 3;
        *to++ = octal ? (char)((at[1] - '0') << 6 | (at[2] - '0') << 3 | (at[3] - '0')) : *at;
        *line += octal ? 4 : 1;
    }
    if (**line != '\0')
        *line += 1;
    *to = '\0';
    return begin;
}

struct mntent *getmntent_r(FILE *table, struct mntent *entry, char *room, int size)
{
    while (fgets(room, size, table) != NULL) {
        char *line = room;
        *entry = (struct mntent){.mnt_fsname = word(&line)};
        entry->mnt_dir = word(&line);
        entry->mnt_type = word(&line);
        entry->mnt_opts = word(&line);
        entry->mnt_freq = atoi(word(&line));
        entry->mnt_passno = atoi(word(&line));
        if (entry->mnt_fsname[0] != '#' && entry->mnt_dir[0] != '\0')
            return entry;
    }
    return NULL;
}

struct mntent *getmntent(FILE *table)
{
    static struct mntent entry;
    static char room[4096];
    return getmntent_r(table, &entry, room, sizeof room);
}

static void write_word(FILE *table, const char *word, char end)
{
    for (; *word != '\0'; word++)
        fprintf(table, strchr(" \t\n\\", *word) != NULL ? "\\%03o" : "%c", *word);
    fputc(end, table);
}

int addmntent(FILE *table, const struct mntent *entry)
{
    if (fseek(table, 0, SEEK_END) != 0)
        return 1;
    write_word(table, entry->mnt_fsname, ' ');
    write_word(table, entry->mnt_dir, ' ');
    write_word(table, entry->mnt_type, ' ');
    write_word(table, entry->mnt_opts, ' ');
    return fprintf(table, "%d %d\n", entry->mnt_freq, entry->mnt_passno) < 0;
}

char *hasmntopt(const struct mntent *entry, const char *option)
{
    size_t length = strlen(option);
    for (char *at = entry->mnt_opts; (at = strstr(at, option)) != NULL; at += length)
        if ((at == entry->mnt_opts || at[-1] == ',') && strchr(",=", at[length]) != NULL)
            return at;
    return NULL;
}
