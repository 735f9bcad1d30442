// WASI preview 1 as its specification has it, without a libc between: what programs of other toolchains meet. The
// result is 0, or the log says which line went wrong.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <wasi/api.h>

#define IS(error, call)                                                                            \
    do {                                                                                           \
        const int result = (call);                                                                 \
        if (result != (error)) {                                                                   \
            printf("%d: %s: %d\n", __LINE__, #call, result);                                       \
            exit(1);                                                                               \
        }                                                                                          \
    } while (0)
#define OK(call) IS(0, call)

enum { ROOT = 3 };
static const __wasi_rights_t both = __WASI_RIGHTS_FD_READ | __WASI_RIGHTS_FD_WRITE;

static int opens(int folder, const char *path, int how, __wasi_rights_t rights, __wasi_fd_t *fd)
{
    return __wasi_path_open(folder, 0, path, (__wasi_oflags_t)how, rights, rights, 0, fd);
}

static void rights(void)
{
    __wasi_fd_t fd, folder;
    __wasi_fdstat_t stat;
    __wasi_size_t done;
    __wasi_ciovec_t out = {(const uint8_t *)"abc", 3};
    OK(opens(ROOT, "r", __WASI_OFLAGS_CREAT, both | __WASI_RIGHTS_FD_SEEK, &fd));
    OK(__wasi_fd_fdstat_get(fd, &stat));
    IS(1, stat.fs_filetype == __WASI_FILETYPE_REGULAR_FILE && (stat.fs_rights_base & both) == both);
    IS(__WASI_ERRNO_NOTCAPABLE, __wasi_fd_fdstat_set_rights(fd, ~0ULL, 0));
    OK(__wasi_fd_write(fd, &out, 1, &done));
    OK(__wasi_fd_fdstat_set_rights(fd, __WASI_RIGHTS_FD_READ, 0));
    IS(__WASI_ERRNO_NOTCAPABLE, __wasi_fd_write(fd, &out, 1, &done));
    IS(__WASI_ERRNO_INVAL, __wasi_fd_fdstat_set_flags(fd, 0x80));
    OK(__wasi_fd_close(fd));
    OK(opens(ROOT, "r", 0, __WASI_RIGHTS_FD_READ, &fd));
    IS(__WASI_ERRNO_BADF, __wasi_fd_write(fd, &out, 1, &done));
    OK(__wasi_fd_close(fd));
    OK(opens(ROOT, ".", __WASI_OFLAGS_DIRECTORY, 0, &folder));
    OK(__wasi_fd_fdstat_get(folder, &stat));
    IS(0, (stat.fs_rights_base & (both | __WASI_RIGHTS_FD_SEEK)) != 0);
    OK(__wasi_fd_fdstat_set_rights(folder, __WASI_RIGHTS_PATH_OPEN, __WASI_RIGHTS_FD_READ));
    IS(__WASI_ERRNO_NOTCAPABLE, opens(folder, "r", 0, both, &fd));
    IS(__WASI_ERRNO_NOTCAPABLE, __wasi_path_create_directory(folder, "no"));
    OK(opens(folder, "r", 0, __WASI_RIGHTS_FD_READ, &fd));
    OK(__wasi_fd_close(fd));
    OK(__wasi_fd_close(folder));
}

// Nothing leads out of a folder.
static void sandbox(void)
{
    __wasi_fd_t fd, folder;
    OK(__wasi_path_create_directory(ROOT, "s"));
    OK(__wasi_path_create_directory(ROOT, "s/t"));
    OK(opens(ROOT, "s/f", __WASI_OFLAGS_CREAT, both, &fd));
    OK(__wasi_fd_close(fd));
    OK(opens(ROOT, "s", __WASI_OFLAGS_DIRECTORY, 0, &folder));
    OK(__wasi_path_symlink("../r", folder, "out"));
    OK(__wasi_path_symlink("/r", folder, "whole"));
    IS(__WASI_ERRNO_PERM, opens(folder, "../r", 0, both, &fd));
    IS(__WASI_ERRNO_PERM, opens(folder, "t/../../r", 0, both, &fd));
    IS(__WASI_ERRNO_PERM, opens(folder, "/r", 0, both, &fd));
    IS(__WASI_ERRNO_PERM, opens(ROOT, "../r", 0, both, &fd));
    IS(__WASI_ERRNO_LOOP, opens(folder, "out", 0, both, &fd));
    const int follow = __WASI_LOOKUPFLAGS_SYMLINK_FOLLOW;
    IS(__WASI_ERRNO_PERM, __wasi_path_open(folder, follow, "out", 0, both, 0, 0, &fd));
    IS(__WASI_ERRNO_PERM, __wasi_path_open(folder, follow, "whole", 0, both, 0, 0, &fd));
    OK(opens(folder, "t/.//../f", 0, both, &fd));
    IS(__WASI_ERRNO_NOTDIR, opens((int)fd, "x", 0, both, &folder));
    IS(__WASI_ERRNO_NOTDIR, opens(ROOT, "s/f/", 0, both, &folder));
    IS(__WASI_ERRNO_NOENT, opens(ROOT, "", 0, both, &folder));
    OK(__wasi_fd_close(fd));
}

static void listings(void)
{
    uint8_t bytes[40];
    __wasi_size_t used;
    __wasi_dircookie_t cookie = 0;
    int count = 0;
    __wasi_fd_t folder;
    OK(opens(ROOT, "s", __WASI_OFLAGS_DIRECTORY, 0, &folder));
    // There is room for one entry and a part of the next.
    for (;;) {
        __wasi_dirent_t entry;
        OK(__wasi_fd_readdir(folder, bytes, sizeof bytes, cookie, &used));
        if (used < sizeof entry)
            break;
        memcpy(&entry, bytes, sizeof entry);
        IS(1, entry.d_next > cookie);
        cookie = entry.d_next;
        count++;
    }
    IS(2 + 4, count);
    IS(__WASI_ERRNO_BADF, __wasi_fd_seek(folder, 0, 0, &cookie));
    OK(__wasi_fd_close(folder));
    IS(__WASI_ERRNO_ISDIR, opens(ROOT, "s", __WASI_OFLAGS_DIRECTORY, both, &folder));
}

static void others(void)
{
    __wasi_fd_t fd, other;
    __wasi_filestat_t about;
    __wasi_filesize_t at;
    OK(opens(ROOT, "o", __WASI_OFLAGS_CREAT, both, &fd));
    OK(opens(ROOT, "r", 0, both, &other));
    const int twice = __WASI_FSTFLAGS_MTIM | __WASI_FSTFLAGS_MTIM_NOW;
    IS(__WASI_ERRNO_INVAL, __wasi_fd_filestat_set_times(fd, 0, 0, (__wasi_fstflags_t)twice));
    IS(__WASI_ERRNO_INVAL, __wasi_path_filestat_set_times(ROOT, 0, "o", 0, 0, (__wasi_fstflags_t)twice));
    OK(__wasi_fd_filestat_set_times(fd, 5, 6, __WASI_FSTFLAGS_ATIM | __WASI_FSTFLAGS_MTIM));
    OK(__wasi_path_filestat_get(ROOT, 0, "o", &about));
    IS(1, about.atim == 5 && about.mtim == 6 && about.size == 0 && about.nlink == 1);
    OK(__wasi_fd_allocate(fd, 0, 100));
    OK(__wasi_fd_filestat_get(fd, &about));
    IS(100, (int)about.size);
    OK(__wasi_fd_seek(fd, -1, __WASI_WHENCE_END, &at));
    OK(__wasi_fd_tell(fd, &at));
    IS(99, (int)at);
    IS(__WASI_ERRNO_INVAL, __wasi_fd_advise(fd, 0, 0, 77));
    IS(__WASI_ERRNO_BADF, __wasi_fd_renumber(fd, 77));
    OK(__wasi_fd_renumber(fd, other));
    IS(__WASI_ERRNO_BADF, __wasi_fd_close(fd));
    OK(__wasi_fd_filestat_get(other, &about));
    IS(100, (int)about.size);
    IS(__WASI_ERRNO_NOTSOCK, __wasi_sock_shutdown(other, 1));
    OK(__wasi_fd_close(other));
    IS(__WASI_ERRNO_SPIPE, __wasi_fd_tell(1, &at));
    IS(__WASI_ERRNO_NOENT, __wasi_path_rename(ROOT, "none", ROOT, "o"));
    IS(__WASI_ERRNO_ISDIR, __wasi_path_unlink_file(ROOT, "s"));
    static uint8_t bytes[100000];
    OK(__wasi_random_get(bytes, sizeof bytes));
    OK(__wasi_sched_yield());
}

int main(void)
{
    rights();
    sandbox();
    listings();
    others();
    return 0;
}
