// mmap. Anonymous memory costs nothing until it is touched, and is freed page by page. The host maps a large file
// copy-on-write, unless the mapping is shared and writable. Other files are copied into anonymous memory, and changes to
// a shared mapping are written back by msync, by munmap, at exit and, if it is small, after an actor's turn.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>
#include <wasi/api.h>

#include "../imports.h"
#include "../locked.h"
#include "../snapshot.h"
#include "../upgrade.h"

#define PAGE 4096
// What is compared, and written if it differs, at once.
#define PIECE (4 * PAGE)
// What is at least so large the host maps, in parts of 64 KiB; the rest is of the heap.
#define LARGE (1 << 18)
#define PAGES_OF_PART 16
// The largest mapping that an actor writes back after each turn. Comparing more would slow down every message.
#define MAX_TURN_WRITE_BACK (1 << 20)

// What a page is.
enum { MAPPED, UNMAPPED, GONE };

// Memory that was mapped at once.
struct Block {
    struct Block *next;
    char *at;
    size_t pages;
    // How many are still mapped.
    size_t left;
    // For each page, the number of further mappings that share it. NULL until there is one.
    uint32_t *aliases;
    unsigned char state[];
};

// A part of a file in such memory.
struct View {
    struct View *next;
    char *at;
    size_t size;
    // Of a shared mapping that may be written: what the program found there, and where that is in the file.
    char *found, *allocated;
    int fd, owns_fd;
    // Whether it is a MAP_SHARED mapping of a regular file.
    int is_shared;
    // Whether the program may have changed pages that are not written back.
    int has_private_changes;
    // Whether an actor's log has said that its changes are not written back.
    int has_warned;
    off_t offset;
    // The identity of the file.
    dev_t device;
    ino_t inode;
};

static struct Block *blocks;
static struct View *views;
LOCK(mappings);

void faasm_write_mapped(void);
int faasm_keeps_mapped(int fd);

static int refuse(int error)
{
    errno = error;
    return -1;
}

static size_t pages_of(size_t size) { return (size + PAGE - 1) / PAGE; }
static int is_large(const struct Block *block) { return block->pages * PAGE >= LARGE; }

// How much of a range is before an address.
static size_t before(const char *start, size_t size, uintptr_t address)
{
    const uintptr_t at = (uintptr_t)start;
    if (address <= at)
        return 0;
    return address - at < size ? address - at : size;
}

// Allocates zeros or, with a view, has the host map its file.
static struct Block *allocate(size_t size, const struct View *file)
{
    const size_t pages = pages_of(size), parts = (pages + PAGES_OF_PART - 1) / PAGES_OF_PART;
    struct Block *const made = calloc(1, sizeof *made + parts * PAGES_OF_PART);
    if (made == NULL)
        return NULL;
    made->pages = made->left = pages;
    memset(made->state + pages, UNMAPPED, parts * PAGES_OF_PART - pages);
    if (is_large(made)) {
        const int64_t at = file != NULL ? host_memory_map_file(file->fd, file->offset, pages * PAGE)
                                        : host_memory_map(pages * PAGE);
        made->at = at < 0 ? NULL : (char *)(uintptr_t)at;
    } else {
        made->at = aligned_alloc(PAGE, pages * PAGE);
    }
    if (made->at == NULL) {
        free(made);
        errno = ENOMEM;
        return NULL;
    }
    if (!is_large(made))
        memset(made->at, 0, pages * PAGE);
    made->next = blocks;
    blocks = made;
    return made;
}

// Gives back the pages of a block that are mapped no more, as soon as all of a part are.
static void give_back(struct Block *block, size_t from, size_t to)
{
    if (!is_large(block))
        return;
    host_memory_discard(block->at + from * PAGE, (to - from) * PAGE);
    for (size_t part = from / PAGES_OF_PART * PAGES_OF_PART; part < to; part += PAGES_OF_PART) {
        size_t page = part;
        while (page < part + PAGES_OF_PART && block->state[page] == UNMAPPED)
            page++;
        if (page == part + PAGES_OF_PART &&
            host_memory_release(block->at + part * PAGE, PAGES_OF_PART * PAGE) == 0)
            memset(block->state + part, GONE, PAGES_OF_PART);
    }
}

static void unmap(uintptr_t first, uintptr_t end)
{
    for (struct Block **place = &blocks, *each; (each = *place) != NULL;) {
        const size_t size = each->pages * PAGE;
        const size_t from = before(each->at, size, first) / PAGE, to = before(each->at, size, end) / PAGE;
        for (size_t page = from; page < to; page++) {
            each->left -= each->state[page] == MAPPED;
            each->state[page] = each->state[page] == MAPPED ? UNMAPPED : each->state[page];
        }
        if (each->left > 0) {
            if (from < to)
                give_back(each, from, to);
            place = &each->next;
            continue;
        }
        *place = each->next;
        if (is_large(each)) {
            // All that is left of it, in as few steps as there are gaps.
            for (size_t page = 0, next; page < each->pages; page = next + 1) {
                for (next = page; next < each->pages && each->state[next] != GONE;)
                    next++;
                const size_t parts = (next - page + PAGES_OF_PART - 1) / PAGES_OF_PART;
                if (parts > 0)
                    host_memory_release(each->at + page * PAGE, parts * PAGES_OF_PART * PAGE);
            }
        } else {
            free(each->at);
        }
        free(each->aliases);
        free(each);
    }
}

// Has mapped pages be zeros, whatever they were; -1 where nothing was mapped, or it went back.
static int clear(uintptr_t first, uintptr_t end)
{
    size_t covered = 0;
    for (int checks = 1; checks >= 0; checks--) {
        for (struct Block *each = blocks; each != NULL; each = each->next) {
            const size_t size = each->pages * PAGE;
            const size_t from = before(each->at, size, first) / PAGE, to = before(each->at, size, end) / PAGE;
            for (size_t page = from; page < to; page++) {
                covered += checks && each->state[page] != GONE;
                each->left += !checks && each->state[page] == UNMAPPED;
                each->state[page] = checks ? each->state[page] : MAPPED;
            }
            if (!checks && from < to && (!is_large(each) ||
                                         host_memory_discard(each->at + from * PAGE, (to - from) * PAGE) != 0))
                memset(each->at + from * PAGE, 0, (to - from) * PAGE);
        }
        if (covered * PAGE < end - first)
            return refuse(ENOMEM);
    }
    return 0;
}

static void forget(struct View *view)
{
    int is_used = 0;
    for (struct View *each = views; each != NULL; each = each->next)
        is_used |= each->fd == view->fd;
    if (view->owns_fd && !is_used)
        close(view->fd);
    free(view->allocated);
    free(view);
}

// Takes a range out of all views.
static int cut_views(uintptr_t first, uintptr_t end)
{
    for (struct View **place = &views, *each; (each = *place) != NULL;) {
        const size_t from = before(each->at, each->size, first), to = before(each->at, each->size, end);
        if (from == to) {
            place = &each->next;
            continue;
        }
        if (from == 0 && to == each->size) {
            *place = each->next;
            forget(each);
            continue;
        }
        if (from > 0 && to < each->size) {
            struct View *const rest = malloc(sizeof *rest);
            char *const found = each->found != NULL ? malloc(each->size - to) : NULL;
            if (rest == NULL || (found == NULL && each->found != NULL)) {
                free(rest);
                return refuse(ENOMEM);
            }
            if (found != NULL)
                memcpy(found, each->found + to, each->size - to);
            *rest = *each;
            rest->at += to;
            rest->size -= to;
            rest->offset += (off_t)to;
            rest->found = rest->allocated = found;
            each->next = rest;
        }
        if (from > 0) {
            each->size = from;
        } else {
            each->at += to;
            each->size -= to;
            each->offset += (off_t)to;
            each->found = each->found != NULL ? each->found + to : NULL;
        }
        place = &each->next;
    }
    return 0;
}

// Checks that a file can be mapped as requested, and returns its status.
static int check_file(int fd, int protection, int flags, struct stat *status)
{
    if (fstat(fd, status) != 0)
        return -1;
    const int mode = fcntl(fd, F_GETFL) & O_ACCMODE;
    if (mode == O_WRONLY || ((flags & MAP_SHARED) && (protection & PROT_WRITE) && mode != O_RDWR))
        return refuse(EACCES);
    return S_ISDIR(status->st_mode) || S_ISFIFO(status->st_mode) || S_ISSOCK(status->st_mode) ? refuse(ENODEV) : 0;
}

// Copies a part of a file into mapped memory unless the host has mapped it, and registers the view.
static int fill(struct View view, int is_written, int is_mapped)
{
    char *const at = view.at;
    const size_t size = view.size;
    if (!is_mapped && pread(view.fd, at, size, view.offset) < 0)
        return errno == ESPIPE ? refuse(ENODEV) : -1;
    struct View *const made = calloc(1, sizeof *made);
    char *const found = is_written ? malloc(size) : NULL;
    if (made == NULL || (is_written && found == NULL)) {
        free(made);
        free(found);
        return refuse(ENOMEM);
    }
    if (is_written)
        memcpy(found, at, size);
    *made = view;
    made->next = views;
    made->found = made->allocated = found;
    made->fd = is_written ? view.fd : -1;
    views = made;
    return 0;
}

static struct Block *block_of(uintptr_t address)
{
    struct Block *block = blocks;
    while (block != NULL && address - (uintptr_t)block->at >= block->pages * PAGE)
        block = block->next;
    return block;
}

// Returns a writable shared view that contains the requested part of the same file, or NULL.
static struct View *find_containing(const struct View *request)
{
    for (struct View *each = views; each != NULL; each = each->next)
        if (each->found != NULL && each->device == request->device && each->inode == request->inode &&
            each->offset <= request->offset &&
            request->offset + (off_t)request->size <= each->offset + (off_t)each->size)
            return each;
    return NULL;
}

// WebAssembly cannot map a page at two addresses. To be coherent with an existing mapping, a new one gets its address.
static void *alias(struct View *view, const struct View *request)
{
    const size_t start = (size_t)(request->offset - view->offset);
    char *const at = view->at + start;
    struct Block *const block = block_of((uintptr_t)at);
    if (block->aliases == NULL && (block->aliases = calloc(block->pages, sizeof *block->aliases)) == NULL)
        return MAP_FAILED;
    // The new mapping must also show what was written through descriptors.
    if (msync(at, request->size, MS_SYNC) != 0)
        return MAP_FAILED;
    char current[PAGE];
    for (size_t page = start; page < start + request->size; page += PAGE) {
        const ssize_t count = pread(request->fd, current, PAGE, view->offset + (off_t)page);
        if (count < 0)
            return MAP_FAILED;
        memset(current + count, 0, PAGE - (size_t)count);
        // Other threads may be writing, so only the bytes that changed in the file are stored.
        for (size_t byte = 0; byte < PAGE; byte++)
            if (current[byte] != view->found[page + byte])
                view->at[page + byte] = view->found[page + byte] = current[byte];
    }
    for (size_t page = 0; page < request->size / PAGE; page++)
        block->aliases[(size_t)(at - block->at) / PAGE + page]++;
    return at;
}

// Says once that a new shared mapping overlaps another one, but cannot share its pages.
static void warn_if_incoherent(const struct View *made, int is_written)
{
    static const char text[] = "faasm: warning: two shared mappings of a file overlap, but do not see each other's "
                               "changes; make the first one writable and large enough to contain the second\n";
    static int has_warned;
    for (const struct View *each = views; each != NULL && !has_warned; each = each->next)
        if (each->is_shared && (is_written || each->found != NULL) && each->at != made->at &&
            each->device == made->device && each->inode == made->inode &&
            each->offset < made->offset + (off_t)made->size && made->offset < each->offset + (off_t)each->size)
            has_warned = write(STDERR_FILENO, text, sizeof text - 1) > 0;
}

// Removes one of several mappings of a page. Returns 0 if the page has at most one.
static int drop_alias(uintptr_t page)
{
    struct Block *const block = block_of(page);
    if (block == NULL || block->aliases == NULL || block->aliases[(page - (uintptr_t)block->at) / PAGE] == 0)
        return 0;
    block->aliases[(page - (uintptr_t)block->at) / PAGE]--;
    return 1;
}

static int has_aliases(uintptr_t first, uintptr_t end)
{
    for (const struct Block *each = blocks; each != NULL; each = each->next)
        if (each->aliases != NULL && first < (uintptr_t)each->at + each->pages * PAGE && (uintptr_t)each->at < end)
            return 1;
    return 0;
}

void *mmap(void *address, size_t length, int protection, int flags, int fd, off_t offset)
{
    LOCKED(mappings);
    const uintptr_t first = (uintptr_t)address;
    const size_t size = pages_of(length) * PAGE;
    if (length > UINT32_MAX - PAGE) {
        errno = ENOMEM;
        return MAP_FAILED;
    }
    if (length == 0 || offset % PAGE != 0 || offset < 0 || (flags & (MAP_SHARED | MAP_PRIVATE | MAP_ANONYMOUS)) == 0 ||
        ((flags & MAP_FIXED) && (first % PAGE != 0 || first == 0 || size > UINTPTR_MAX - first))) {
        errno = EINVAL;
        return MAP_FAILED;
    }
    struct stat status = {0};
    if (!(flags & MAP_ANONYMOUS) && check_file(fd, protection, flags, &status) != 0)
        return MAP_FAILED;
    struct View view = {.size = size, .fd = fd, .offset = offset, .device = status.st_dev, .inode = status.st_ino};
    if ((flags & (MAP_SHARED | MAP_FIXED)) == MAP_SHARED && S_ISREG(status.st_mode) && find_containing(&view) != NULL)
        return alias(find_containing(&view), &view);
    const int is_written = (flags & MAP_SHARED) && (protection & PROT_WRITE);
    int is_mapped = 0;
    char *at = address;
    if (flags & MAP_FIXED) {
        // Over what is mapped already: there is no other place of which it is known that nothing is there.
        const int written = msync(address, size, MS_SYNC);
        if (written != 0 || clear(first, first + size) != 0 || cut_views(first, first + size) != 0)
            return MAP_FAILED;
    } else {
        const int may_share =
            S_ISREG(status.st_mode) && !is_written && size >= LARGE && cluster_protocol() == PROTOCOL_0_5;
        const struct Block *made = may_share ? allocate(size, &view) : NULL;
        is_mapped = made != NULL;
        if (!is_mapped && (made = allocate(size, NULL)) == NULL)
            return MAP_FAILED;
        at = made->at;
    }
    view.at = at;
    view.is_shared = (flags & MAP_SHARED) && S_ISREG(status.st_mode);
    view.has_private_changes = !(flags & MAP_SHARED) && (protection & PROT_WRITE);
    if (!(flags & MAP_ANONYMOUS) && fill(view, is_written, is_mapped) != 0) {
        const int why = errno;
        unmap((uintptr_t)at, (uintptr_t)at + size);
        errno = why;
        return MAP_FAILED;
    }
    if (view.is_shared)
        warn_if_incoherent(&view, is_written);
    return at;
}

// Of whole words, behind a file's end too: the libc compares byte by byte.
static int same(const char *one, const char *other, size_t size)
{
    uint64_t left, right, differ = 0;
    for (size_t at = 0; at < size; at += sizeof left) {
        memcpy(&left, one + at, sizeof left);
        memcpy(&right, other + at, sizeof right);
        differ |= left ^ right;
    }
    return differ == 0;
}

// Writes back a piece that the program changed. Where it did not, the file may have been written meanwhile:
// what is there now stays, and is seen by the program too.
static int write_piece(struct View *of, size_t from, size_t size)
{
    char now[PIECE], *const at = of->at + from, *const found = of->found + from;
    if (same(at, found, size))
        return 0;
    const off_t place = of->offset + (off_t)from;
    if (pread(of->fd, now, size, place) != (ssize_t)size)
        return -1;
    // Other threads may be writing, so each byte is read once, and stored only if it changed in the file.
    for (size_t byte = 0; byte < size; byte++) {
        const char own = at[byte];
        if (own != found[byte])
            now[byte] = own;
        else if (own != now[byte])
            at[byte] = found[byte] = now[byte];
    }
    if (pwrite(of->fd, now, size, place) != (ssize_t)size)
        return -1;
    memcpy(found, now, size);
    return 0;
}

static int write_back(struct View *of, size_t from, size_t to)
{
    struct stat about;
    if (of->found == NULL || from >= to)
        return 0;
    if (fstat(of->fd, &about) != 0)
        return -1;
    // The file does not grow by what is behind its end.
    const off_t end = about.st_size - of->offset;
    if (end < (off_t)to)
        to = end > 0 ? (size_t)end : 0;
    for (; from < to; from += PIECE)
        if (write_piece(of, from, to - from < PIECE ? to - from : PIECE) != 0)
            return -1;
    return 0;
}

int msync(void *address, size_t length, int flags)
{
    LOCKED(mappings);
    const uintptr_t first = (uintptr_t)address;
    int result = 0;
    if (first % PAGE != 0 || length > UINTPTR_MAX - first || (flags & ~(MS_SYNC | MS_ASYNC | MS_INVALIDATE)) != 0 ||
        ((flags & MS_SYNC) && (flags & MS_ASYNC)))
        return refuse(EINVAL);
    for (struct View *each = views; each != NULL; each = each->next)
        if (write_back(each, before(each->at, each->size, first), before(each->at, each->size, first + length)) != 0)
            result = -1;
    return result;
}

int munmap(void *address, size_t length)
{
    LOCKED(mappings);
    const uintptr_t first = (uintptr_t)address;
    if (first % PAGE != 0 || length == 0 || length > UINTPTR_MAX - first - PAGE)
        return refuse(EINVAL);
    const uintptr_t end = first + pages_of(length) * PAGE;
    const int result = msync(address, end - first, MS_SYNC);
    const size_t step = has_aliases(first, end) ? PAGE : end - first;
    for (uintptr_t at = first; at < end; at += step) {
        if (step == PAGE && drop_alias(at))
            continue;
        if (cut_views(at, at + step) != 0)
            return -1;
        unmap(at, at + step);
    }
    return result;
}

// Also what _exit does first. As a destructor it comes behind what the program itself does at its end.
__attribute__((destructor(101))) void faasm_write_mapped(void)
{
    LOCKED(mappings);
    for (struct View *each = views; each != NULL; each = each->next)
        write_back(each, 0, each->size);
}

static void warn_once(struct View *view, const char *warning)
{
    if (!view->has_warned)
        (void)!write(STDERR_FILENO, warning, strlen(warning));
    view->has_warned = 1;
}

void faasm_write_mapped_after_turn(void)
{
    LOCKED(mappings);
    for (struct View *each = views; each != NULL; each = each->next) {
        if (each->found == NULL)
            continue;
        if (each->size > MAX_TURN_WRITE_BACK)
            warn_once(each, "faasm: an actor's changes to a shared mapping of more than 1 MiB reach the file only "
                            "through msync or munmap\n");
        else if (write_back(each, 0, each->size) != 0)
            warn_once(each, "faasm: failed to write back a shared mapping; if its file was replaced or deleted, map "
                            "it again in the wake hook\n");
    }
}

// What `close` asks: whether the file of a descriptor is mapped. Then it moves to a descriptor that the
// program does not know. There is no other way to have one more, so something else is opened first.
int faasm_keeps_mapped(int fd)
{
    LOCKED(mappings);
    int own = -1;
    for (struct View *each = views; each != NULL; each = each->next) {
        if (each->found == NULL || each->fd != fd)
            continue;
        if (own < 0) {
            own = open("/dev/null", O_RDONLY);
            if (own < 0)
                return -1;
            const __wasi_errno_t error = __wasi_fd_renumber((__wasi_fd_t)fd, (__wasi_fd_t)own);
            if (error != 0)
                return refuse(error);
        }
        each->fd = own;
        each->owns_fd = 1;
    }
    return own >= 0;
}

// All memory can be read and written. That it cannot be nobody would see to.
int mprotect(void *address, size_t length, int protection)
{
    const uintptr_t first = (uintptr_t)address;
    if (first % PAGE != 0 || length > UINTPTR_MAX - first)
        return refuse(EINVAL);
    if (protection != (PROT_READ | PROT_WRITE))
        return refuse(ENOSYS);
    LOCKED(mappings);
    for (struct View *each = views; each != NULL; each = each->next) {
        const int overlaps = before(each->at, each->size, first) != before(each->at, each->size, first + length);
        each->has_private_changes |= overlaps && each->found == NULL;
    }
    return 0;
}

// Most advice is ignored. MADV_DONTNEED replaces anonymous memory with zeros, and leaves mapped files as they are. It
// fails for a writable private mapping, whose changes Linux would undo.
int madvise(void *address, size_t length, int advice)
{
    LOCKED(mappings);
    const uintptr_t first = (uintptr_t)address;
    if (first % PAGE != 0 || length > UINTPTR_MAX - first - PAGE)
        return refuse(EINVAL);
    const uintptr_t end = first + pages_of(length) * PAGE;
    if (advice != MADV_DONTNEED)
        return 0;
    for (const struct View *each = views; each != NULL; each = each->next) {
        if (each->has_private_changes && before(each->at, each->size, first) != before(each->at, each->size, end))
            return refuse(EINVAL);
    }
    for (uintptr_t at = first, next; at < end; at = next) {
        int is_file = 0;
        next = end;
        for (const struct View *each = views; each != NULL; each = each->next) {
            const uintptr_t start = (uintptr_t)each->at, behind = start + each->size;
            if (start <= at && at < behind) {
                is_file = 1;
                next = behind < end ? behind : end;
                break;
            }
            next = start > at && start < next ? start : next;
        }
        if (!is_file && clear(at, next) != 0)
            return -1;
    }
    return 0;
}

int posix_madvise(void *address, size_t length, int advice)
{
    (void)address, (void)length, (void)advice;
    return 0;
}

// Memory of the program's own of another size: the beginning moves along.
void *mremap(void *address, size_t old, size_t length, int flags, ...)
{
    LOCKED(mappings);
    const uintptr_t first = (uintptr_t)address;
    const size_t size = pages_of(length) * PAGE, had = pages_of(old) * PAGE;
    if (first % PAGE != 0 || old == 0 || length == 0 || length > SIZE_MAX - PAGE || (flags & MREMAP_FIXED)) {
        errno = EINVAL;
        return MAP_FAILED;
    }
    for (const struct View *each = views; each != NULL; each = each->next) {
        if (before(each->at, each->size, first) != before(each->at, each->size, first + had)) {
            errno = ENOSYS;
            return MAP_FAILED;
        }
    }
    if (size <= had)
        return size == had || munmap((char *)address + size, had - size) == 0 ? address : MAP_FAILED;
    if (!(flags & MREMAP_MAYMOVE)) {
        errno = ENOMEM;
        return MAP_FAILED;
    }
    void *const made = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (made == MAP_FAILED)
        return made;
    memcpy(made, address, had);
    munmap(address, had);
    return made;
}
