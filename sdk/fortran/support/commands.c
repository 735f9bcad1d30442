// The commands that are built into shell.c.
#define _GNU_SOURCE
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "shell.h"

struct invocation {
    const struct utility *utility;
    bool options[UCHAR_MAX + 1];
    char **operands;
    int count, output, errors, status;
};

// An operation on a path. The target is null unless the utility has one.
typedef void operation(struct invocation *call, const char *path, const char *target);

struct utility {
    const char *name, *options;
    int min_operands, max_operands;
    void (*run)(struct invocation *call);
    operation *apply;
};

// Reports errno unless an operation has succeeded.
static bool check(struct invocation *call, const char *path, bool has_succeeded)
{
    if (!has_succeeded) {
        dprintf(call->errors, "%s: %s: %s\n", call->utility->name, path, strerror(errno));
        call->status = 1;
    }
    return has_succeeded;
}

static void report(struct invocation *call, const char *path, int error)
{
    errno = error;
    check(call, path, false);
}

static bool is_directory(const char *path)
{
    const int error = errno;
    struct stat file;
    const bool result = stat(path, &file) == 0 && S_ISDIR(file.st_mode);
    errno = error;
    return result;
}

static bool is_recursive(const struct invocation *call) { return call->options['r'] || call->options['R']; }
static bool is_dots(const char *name) { return strcmp(name, ".") == 0 || strcmp(name, "..") == 0; }

static char *join(const char *directory, const char *name)
{
    char *path;
    return allocated(asprintf(&path, "%s/%s", directory, name) < 0 ? NULL : path);
}

// Returns a copy of the last component, which is empty for the root.
static char *file_name(const char *path)
{
    const char *end = path + strlen(path);
    while (end > path && end[-1] == '/')
        end--;
    const char *start = end;
    while (start > path && start[-1] != '/')
        start--;
    return allocated(strndup(start, end - start));
}

static void for_each_entry(struct invocation *call, const char *directory, const char *target, operation *apply)
{
    struct dirent **entries;
    const int count = scandir(directory, &entries, NULL, alphasort);
    if (!check(call, directory, count >= 0))
        return;
    for (int i = 0; i < count; i++) {
        const char *name = entries[i]->d_name;
        char *from = join(directory, name), *to = target == NULL ? NULL : join(target, name);
        if (!is_dots(name))
            apply(call, from, to);
        free(from);
        free(to);
        free(entries[i]);
    }
    free(entries);
}

static void for_each_operand(struct invocation *call)
{
    for (int i = 0; i < call->count; i++)
        call->utility->apply(call, call->operands[i], NULL);
}

// The last operand is the new name, or a directory for the others.
static void for_each_source(struct invocation *call)
{
    const char *target = call->operands[call->count - 1];
    const bool is_into_directory = is_directory(target);
    if (!is_into_directory && call->count > 2)
        return report(call, target, ENOTDIR);
    for (int i = 0; i < call->count - 1; i++) {
        char *name = file_name(call->operands[i]), *inside = join(target, is_dots(name) ? "." : name);
        call->utility->apply(call, call->operands[i], is_into_directory ? inside : target);
        free(inside);
        free(name);
    }
}

// Several ranks may create the same directory at once, so the test for its existence comes second.
static bool ensure_directory(struct invocation *call, const char *path)
{
    return check(call, path, mkdir(path, 0777) == 0 || is_directory(path));
}

static void make_directory(struct invocation *call, const char *path, UNUSED const char *target)
{
    if (!call->options['p']) {
        check(call, path, mkdir(path, 0777) == 0);
        return;
    }
    size_t length = 0;
    bool exists;
    do {
        length += strspn(path + length, "/");
        length += strcspn(path + length, "/");
        char *prefix = allocated(strndup(path, length));
        exists = ensure_directory(call, prefix);
        free(prefix);
    } while (exists && path[length] != '\0');
}

static void remove_directory(struct invocation *call, const char *path, UNUSED const char *target)
{
    check(call, path, rmdir(path) == 0);
}

static void remove_path(struct invocation *call, const char *path, UNUSED const char *target)
{
    struct stat file;
    if (lstat(path, &file) != 0 || !S_ISDIR(file.st_mode)) {
        check(call, path, unlink(path) == 0 || (call->options['f'] && (errno == ENOENT || errno == ENOTDIR)));
        return;
    }
    char *name = file_name(path);
    const bool is_protected = *name == '\0' || is_dots(name);
    free(name);
    if (!is_recursive(call) || is_protected)
        return report(call, path, is_protected ? EINVAL : EISDIR);
    for_each_entry(call, path, NULL, remove_path);
    remove_directory(call, path, NULL);
}

static void touch(struct invocation *call, const char *path, UNUSED const char *target)
{
    if (utimensat(AT_FDCWD, path, NULL, 0) == 0 || !check(call, path, errno == ENOENT))
        return;
    const int file = open(path, O_WRONLY | O_CREAT, 0666);
    check(call, path, file >= 0 && close(file) == 0);
}

static bool is_same_file(const struct stat *a, const struct stat *b)
{
    return a->st_dev == b->st_dev && a->st_ino == b->st_ino;
}

static bool copy_bytes(int from, int to)
{
    char buffer[1 << 14];
    ssize_t size;
    while ((size = read(from, buffer, sizeof buffer)) > 0) {
        for (ssize_t done = 0, written; done < size; done += written) {
            if ((written = write(to, buffer + done, size - done)) < 0)
                return false;
        }
    }
    return size == 0;
}

// Writes a file's contents to the target, or to the output if that is null.
static void copy_file(struct invocation *call, const char *path, const char *target)
{
    struct stat source, existing;
    if (!check(call, path, stat(path, &source) == 0))
        return;
    if (S_ISDIR(source.st_mode))
        return report(call, path, EISDIR);
    const bool exists = (target == NULL ? fstat(call->output, &existing) : stat(target, &existing)) == 0;
    if (exists && S_ISREG(existing.st_mode) && is_same_file(&source, &existing))
        return report(call, path, EINVAL);
    const int from = open(path, O_RDONLY);
    if (!check(call, path, from >= 0))
        return;
    const int to = target == NULL ? call->output : open(target, O_WRONLY | O_CREAT | O_TRUNC, 0666);
    if (check(call, target, to >= 0)) {
        check(call, path, copy_bytes(from, to));
        check(call, target, target == NULL || close(to) == 0);
    }
    close(from);
}

static bool is_inside(const char *path, const char *directory)
{
    char inner[PATH_MAX], outer[PATH_MAX];
    if (realpath(path, inner) == NULL || realpath(directory, outer) == NULL)
        return false;
    const size_t length = strlen(outer);
    return length == 1 || (strncmp(inner, outer, length) == 0 && (inner[length] == '/' || inner[length] == '\0'));
}

static void make_link(struct invocation *call, const char *path, const char *target)
{
    if (!call->options['f'] || check(call, target, unlink(target) == 0 || errno == ENOENT))
        check(call, target, symlink(path, target) == 0);
}

static void copy_path(struct invocation *call, const char *path, const char *target)
{
    char link[PATH_MAX] = "";
    if (is_recursive(call) && readlink(path, link, sizeof link - 1) > 0)
        return make_link(call, link, target);
    if (!is_recursive(call) || !is_directory(path))
        return copy_file(call, path, target);
    if (!ensure_directory(call, target))
        return;
    if (is_inside(target, path))
        return report(call, target, EINVAL);
    for_each_entry(call, path, target, copy_path);
}

static void move_path(struct invocation *call, const char *path, const char *target)
{
    if (rename(path, target) == 0 || !check(call, path, errno == EXDEV))
        return;
    struct invocation copy = {.utility = call->utility, .options['r'] = true, .errors = call->errors};
    copy_path(&copy, path, target);
    if (copy.status == 0)
        remove_path(&copy, path, NULL);
    call->status |= copy.status;
}

static void print(struct invocation *call, const char *text, const char *end)
{
    check(call, "write error", dprintf(call->output, "%s%s", text, end) >= 0);
}

static void print_name(struct invocation *call, const char *path, UNUSED const char *target)
{
    const char *name = strrchr(path, '/') + 1;
    if (*name != '.')
        print(call, name, "\n");
}

static int compare_paths(const void *a, const void *b) { return strcmp(*(char *const *)a, *(char *const *)b); }

static void list_files(struct invocation *call)
{
    bool has_printed = false;
    if (call->count == 0)
        for_each_entry(call, ".", NULL, print_name);
    qsort(call->operands, call->count, sizeof(char *), compare_paths);
    for (char **path = call->operands; *path != NULL; path++) {
        if (check(call, *path, lstat(*path, &(struct stat){0}) == 0) && (call->options['d'] || !is_directory(*path))) {
            print(call, *path, "\n");
            has_printed = true;
        }
    }
    for (char **path = call->operands; *path != NULL; path++) {
        if (call->options['d'] || !is_directory(*path))
            continue;
        if (has_printed)
            print(call, "", "\n");
        if (call->count > 1)
            print(call, *path, ":\n");
        for_each_entry(call, *path, NULL, print_name);
        has_printed = true;
    }
    call->status = call->status == 0 ? 0 : 2;
}

static void echo(struct invocation *call)
{
    for (int i = 0; i < call->count; i++)
        print(call, i == 0 ? "" : " ", call->operands[i]);
    if (!call->options['n'])
        print(call, "", "\n");
}

static void print_directory(struct invocation *call)
{
    char path[PATH_MAX];
    if (check(call, ".", getcwd(path, sizeof path) != NULL))
        print(call, path, "\n");
}

static void test(struct invocation *call)
{
    struct stat file;
    const bool holds = stat(call->operands[0], &file) == 0 && (!call->options['d'] || S_ISDIR(file.st_mode)) &&
                       (!call->options['f'] || S_ISREG(file.st_mode)) && (!call->options['s'] || file.st_size > 0);
    call->status = holds == call->options['!'];
}

static void sleep_seconds(struct invocation *call)
{
    const double seconds = atof(call->operands[0]);
    const struct timespec duration = {(time_t)seconds, (long)((seconds - (time_t)seconds) * 1e9)};
    check(call, call->operands[0], nanosleep(&duration, NULL) == 0);
}

static void return_true(struct invocation *call) { call->status = 0; }
static void return_false(struct invocation *call) { call->status = 1; }
static void return_operand(struct invocation *call) { call->status = atoi(call->operands[0]) & 0xff; }

static const struct utility UTILITIES[] = {
    {"[", "defs", 2, 2, test, NULL},
    {"cat", "", 1, INT_MAX, for_each_operand, copy_file},
    {"cp", "frR", 2, INT_MAX, for_each_source, copy_path},
    {"echo", "n", 0, INT_MAX, echo, NULL},
    {"exit", "", 1, 1, return_operand, NULL},
    {"false", "", 0, 0, return_false, NULL},
    {"ln", "fs", 2, INT_MAX, for_each_source, make_link},
    {"ls", "1d", 0, INT_MAX, list_files, NULL},
    {"mkdir", "p", 1, INT_MAX, for_each_operand, make_directory},
    {"mv", "f", 2, INT_MAX, for_each_source, move_path},
    {"pwd", "", 0, 0, print_directory, NULL},
    {"rm", "frR", 1, INT_MAX, for_each_operand, remove_path},
    {"rmdir", "", 1, INT_MAX, for_each_operand, remove_directory},
    {"sleep", "", 1, 1, sleep_seconds, NULL},
    {"test", "defs", 1, 1, test, NULL},
    {"touch", "", 1, INT_MAX, for_each_operand, touch},
    {"true", "", 0, 0, return_true, NULL},
};

static const struct utility *find_utility(const char *name)
{
    if (strstr(name, "/bin/") == name || strstr(name, "/usr/bin/") == name)
        name = strrchr(name, '/') + 1;
    for (size_t i = 0; i < sizeof UTILITIES / sizeof *UTILITIES; i++) {
        if (strcmp(UTILITIES[i].name, name) == 0)
            return &UTILITIES[i];
    }
    return NULL;
}

static bool consists_of(const char *text, const char *set) { return *text != '\0' && text[strspn(text, set)] == '\0'; }

static bool accepts_operand(const struct utility *utility, const char *word)
{
    // Shells differ in how echo treats backslashes.
    if (utility->run == echo)
        return strchr(word, '\\') == NULL;
    if (utility->run == sleep_seconds || utility->run == return_operand)
        return consists_of(word, "0123456789.");
    return *word != '-';
}

// Returns the first word that is not supported, an empty string if one is missing, or null.
static const char *parse(const struct command *command, struct invocation *call)
{
    char **words = command->words;
    const char *name = *words++;
    const struct utility *utility = find_utility(name);
    *call = (struct invocation){.utility = utility, .output = command->output, .errors = command->errors};
    if (utility == NULL)
        return name;
    call->options['!'] = utility->run == test && *words != NULL && strcmp(*words, "!") == 0;
    words += call->options['!'];
    int option_count = 0;
    for (; *words != NULL && **words == '-' && consists_of(*words + 1, utility->options); words++) {
        for (const char *option = *words + 1; *option != '\0'; option++, option_count++)
            call->options[(unsigned char)*option] = true;
    }
    for (call->operands = words; *words != NULL; words++) {
        if (!accepts_operand(utility, *words) || ++call->count > utility->max_operands)
            return *words;
    }
    const bool is_complete = call->count >= utility->min_operands && (utility->run != test || option_count == 1) &&
                             (utility->apply != make_link || call->options['s']) &&
                             (call->count > 0 || !call->options['d']);
    return is_complete ? NULL : "";
}

const char *faasm_fortran_check_command(const struct command *command)
{
    return parse(command, &(struct invocation){0});
}

int faasm_fortran_run_command(const struct command *command)
{
    struct invocation call;
    if (parse(command, &call) != NULL)
        return UNSUPPORTED_COMMAND;
    call.utility->run(&call);
    return call.status;
}
