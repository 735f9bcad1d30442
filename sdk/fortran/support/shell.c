// Interprets command lines with quotes, patterns, output redirections, lists and `if`.
#include "shell.h"

#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static const char DELIMITERS[] = " \t\n;&|>";

struct shell {
    const char *line, *rest;
    bool is_rejected, has_exited;
    int status;
    // The last word without its quotes, and as a pattern in which the quoted characters are escaped.
    char *word, *pattern;
    bool has_wildcard;
};

static void reject(struct shell *shell, const char *part)
{
    if (!shell->is_rejected)
        fprintf(stderr,
                "faasm: cannot run `%s`: `%s` is not supported; a WebAssembly program cannot start processes, and only "
                "simple file commands are built in\n",
                shell->line, *part == '\0' ? shell->line : part);
    shell->is_rejected = true;
}

static void skip_blanks(struct shell *shell) { shell->rest += strspn(shell->rest, " \t"); }

static bool take(struct shell *shell, const char *text)
{
    skip_blanks(shell);
    if (strncmp(shell->rest, text, strlen(text)) != 0)
        return false;
    shell->rest += strlen(text);
    return true;
}

static bool is_at_keyword(struct shell *shell, const char *keyword)
{
    skip_blanks(shell);
    return strcspn(shell->rest, DELIMITERS) == strlen(keyword) && strncmp(shell->rest, keyword, strlen(keyword)) == 0;
}

static bool take_keyword(struct shell *shell, const char *word)
{
    return is_at_keyword(shell, word) && take(shell, word);
}

static bool take_word(struct shell *shell)
{
    skip_blanks(shell);
    const char *start = shell->rest, *next = start;
    char *word = shell->word, *pattern = shell->pattern, quote = 0;
    shell->has_wildcard = false;
    for (; *next != '\0' && (quote || !strchr(DELIMITERS, *next)); next++) {
        if (quote ? *next == quote : *next == '"' || *next == '\'') {
            quote = quote ? 0 : *next;
            continue;
        }
        const bool is_escaped =
            *next == '\\' && next[1] != '\0' && (!quote || (quote == '"' && strchr("\"\\$`", next[1])));
        if (is_escaped)
            next++;
        else if (quote != '\'' && strchr(quote ? "$`" : next == start ? "$`<(){}~#" : "$`<(){}", *next))
            reject(shell, next);
        if (strchr("*?[\\", *next) && (quote || is_escaped))
            *pattern++ = '\\';
        else if (strchr("*?[", *next))
            shell->has_wildcard = true;
        *word++ = *pattern++ = *next;
    }
    // Digits before `>` are a file descriptor.
    if (quote || (next > start && *next == '>' && start + strspn(start, "0123456789") == next))
        reject(shell, start);
    *word = *pattern = '\0';
    shell->rest = next;
    return next > start;
}

// Appends the last word, or the paths that it matches.
static void add_words(const struct shell *shell, struct command *command, size_t *count)
{
    glob_t paths;
    const bool matches = shell->has_wildcard && glob(shell->pattern, 0, NULL, &paths) == 0;
    const size_t added = matches ? paths.gl_pathc : 1;
    command->words = allocated(realloc(command->words, (*count + added + 1) * sizeof(char *)));
    for (size_t i = 0; i < added; i++)
        command->words[(*count)++] = allocated(strdup(matches ? paths.gl_pathv[i] : shell->word));
    command->words[*count] = NULL;
    if (matches)
        globfree(&paths);
}

// Replaces one of a command's two descriptors, and closes the old one unless it is still in use.
static void set_stream(struct command *command, int *stream, int descriptor)
{
    const int old = *stream;
    *stream = descriptor;
    if (old > STDERR_FILENO && old != command->output && old != command->errors)
        close(old);
}

// Reads what follows `>`. Returns whether the command is still to be run.
static bool redirect(struct shell *shell, struct command *command, int *stream, bool runs)
{
    const int mode = take(shell, ">") ? O_APPEND : O_TRUNC;
    if (take(shell, "&1")) {
        set_stream(command, stream, command->output);
    } else if (take(shell, "&2")) {
        set_stream(command, stream, command->errors);
    } else if (!take_word(shell)) {
        reject(shell, shell->rest);
    } else if (runs) {
        const int file = open(shell->word, O_WRONLY | O_CREAT | mode, 0666);
        if (file < 0) {
            dprintf(command->errors, "sh: %s: %s\n", shell->word, strerror(errno));
            shell->status = 2;
            return false;
        }
        set_stream(command, stream, file);
    }
    return runs;
}

static void simple_command(struct shell *shell, bool runs)
{
    struct command command = {.output = STDOUT_FILENO, .errors = STDERR_FILENO};
    size_t count = 0;
    while (!shell->is_rejected) {
        if (take(shell, ">") || take(shell, "1>"))
            runs = redirect(shell, &command, &command.output, runs);
        else if (take(shell, "2>"))
            runs = redirect(shell, &command, &command.errors, runs);
        else if (take_word(shell))
            add_words(shell, &command, &count);
        else
            break;
    }
    const char *unsupported = count == 0 ? shell->rest : faasm_fortran_check_command(&command);
    if (unsupported != NULL) {
        reject(shell, unsupported);
    } else if (runs && !shell->is_rejected) {
        shell->status = faasm_fortran_run_command(&command);
        shell->has_exited = strcmp(command.words[0], "exit") == 0;
    }
    set_stream(&command, &command.output, STDOUT_FILENO);
    set_stream(&command, &command.errors, STDERR_FILENO);
    while (count > 0)
        free(command.words[--count]);
    free(command.words);
}

static void list(struct shell *shell, bool runs);

static void conditional(struct shell *shell, bool runs)
{
    list(shell, runs);
    const bool holds = shell->status == 0;
    if (runs && !shell->has_exited)
        shell->status = 0;
    if (!take_keyword(shell, "then"))
        reject(shell, shell->rest);
    list(shell, runs && holds);
    if (take_keyword(shell, "else"))
        list(shell, runs && !holds);
    if (!take_keyword(shell, "fi"))
        reject(shell, shell->rest);
}

// Reads commands up to the end of the line or of a part of `if`. Unless `runs` is set, they are only checked.
static void list(struct shell *shell, bool runs)
{
    bool is_selected = true;
    while (!shell->is_rejected && !is_at_keyword(shell, "then") && !is_at_keyword(shell, "else") &&
           !is_at_keyword(shell, "fi") && *shell->rest != '\0') {
        (take_keyword(shell, "if") ? conditional : simple_command)(shell, runs && is_selected && !shell->has_exited);
        if (take(shell, "&&"))
            is_selected = shell->status == 0;
        else if (take(shell, "||"))
            is_selected = shell->status != 0;
        else if (take(shell, ";") || take(shell, "\n"))
            is_selected = true;
        else
            return;
    }
}

int faasm_fortran_run_line(const char *line)
{
    const size_t size = strlen(line) + 1;
    struct shell shell = {.line = line, .rest = line};
    shell.word = allocated(malloc(size));
    shell.pattern = allocated(calloc(2, size));
    list(&shell, false);
    if (*shell.rest != '\0')
        reject(&shell, shell.rest);
    shell.rest = line;
    list(&shell, true);
    free(shell.word);
    free(shell.pattern);
    return shell.is_rejected ? UNSUPPORTED_COMMAND : shell.status;
}
