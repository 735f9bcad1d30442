// getopt, getopt_long and getopt_long_only as in glibc: options may follow operands, and the messages are the same.
#define _GNU_SOURCE
#include <getopt.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

char *optarg;
int optind = 1, opterr = 1, optopt = '?', optreset;

// The rest of the current group of short options.
static char *group;
// The operands that have been skipped, which are moved behind the options that follow them.
static int operands_start = 1, operands_end = 1;

struct Request {
    int argc;
    char **argv;
    const char *options;
    const struct option *long_options;
    int *long_index;
    bool long_only;
};

#define REPORT(request, format, ...)                                                              \
    (void)(opterr && *(request)->options != ':' && fprintf(stderr, "%s: " format, (request)->argv[0], __VA_ARGS__))

static void reverse(char **first, char **end)
{
    for (; first < --end; first++) {
        char *const swapped = *first;
        *first = *end;
        *end = swapped;
    }
}

// Moves the skipped operands so that they end at optind.
static void permute(char **argv)
{
    if (operands_start != operands_end && operands_end != optind) {
        reverse(argv + operands_start, argv + operands_end);
        reverse(argv + operands_end, argv + optind);
        reverse(argv + operands_start, argv + optind);
    }
    operands_start += optind - operands_end;
    operands_end = optind;
}

static bool is_operand(const char *argument) { return argument[0] != '-' || argument[1] == '\0'; }

static int missing_argument(const struct Request *request) { return *request->options == ':' ? ':' : '?'; }

// Returns the option that `name` spells or abbreviates, or NULL.
static const struct option *find_long(const struct Request *request, const char *name, bool *is_ambiguous)
{
    const size_t length = strcspn(name, "=");
    const struct option *found = NULL;
    for (const struct option *option = request->long_options; option->name != NULL; option++) {
        if (strncmp(option->name, name, length) != 0)
            continue;
        if (option->name[length] == '\0') {
            *is_ambiguous = false;
            return option;
        }
        if (found == NULL)
            found = option;
        else if (request->long_only || found->has_arg != option->has_arg || found->flag != option->flag ||
                 found->val != option->val)
            *is_ambiguous = true;
    }
    return found;
}

static void report_ambiguity(const struct Request *request, const char *dashes, const char *name)
{
    if (!opterr || *request->options == ':')
        return;
    REPORT(request, "option '%s%s' is ambiguous; possibilities:", dashes, name);
    for (const struct option *option = request->long_options; option->name != NULL; option++)
        if (strncmp(option->name, name, strcspn(name, "=")) == 0)
            fprintf(stderr, " '%s%s'", dashes, option->name);
    fputc('\n', stderr);
}

static int parse_short(const struct Request *request)
{
    const char letter = *group++;
    const char *const option = letter == ':' || letter == ';' ? NULL : strchr(request->options, letter);
    char *const rest = *group != '\0' ? group : NULL;
    const bool takes_argument = option != NULL && option[1] == ':';
    if (rest == NULL || takes_argument) {
        group = NULL;
        optind++;
    }
    if (option == NULL) {
        REPORT(request, "invalid option -- '%c'\n", letter);
        optopt = letter;
        return '?';
    }
    if (!takes_argument)
        return letter;
    if (rest == NULL && option[2] != ':' && optind >= request->argc) {
        REPORT(request, "option requires an argument -- '%c'\n", letter);
        optopt = letter;
        return missing_argument(request);
    }
    optarg = rest != NULL || option[2] == ':' ? rest : request->argv[optind++];
    return letter;
}

static int parse_long(const struct Request *request, const char *dashes)
{
    char *const name = request->argv[optind] + strlen(dashes), *const equals = strchr(name, '=');
    bool is_ambiguous = false;
    const struct option *const option = find_long(request, name, &is_ambiguous);
    if (option == NULL && dashes[1] == '\0' && strchr(request->options, *name) != NULL) {
        group = name;
        return parse_short(request);
    }
    optind++;
    if (option == NULL || is_ambiguous) {
        if (is_ambiguous)
            report_ambiguity(request, dashes, name);
        else
            REPORT(request, "unrecognized option '%s%s'\n", dashes, name);
        optopt = 0;
        return '?';
    }
    if (equals != NULL && option->has_arg == no_argument) {
        REPORT(request, "option '%s%s' doesn't allow an argument\n", dashes, option->name);
        optopt = option->val;
        return '?';
    }
    if (equals != NULL) {
        optarg = equals + 1;
    } else if (option->has_arg == required_argument) {
        if (optind >= request->argc) {
            REPORT(request, "option '%s%s' requires an argument\n", dashes, option->name);
            optopt = option->val;
            return missing_argument(request);
        }
        optarg = request->argv[optind++];
    }
    if (request->long_index != NULL)
        *request->long_index = (int)(option - request->long_options);
    if (option->flag == NULL)
        return option->val;
    *option->flag = option->val;
    return 0;
}

// Advances optind to the next argument to return. If there is none, leaves it at the first operand.
static bool advance(const struct Request *request, bool permutes)
{
    // The program may have moved optind back.
    operands_start = operands_start < optind ? operands_start : optind;
    operands_end = operands_end < optind ? operands_end : optind;
    if (permutes) {
        permute(request->argv);
        while (optind < request->argc && is_operand(request->argv[optind]))
            operands_end = ++optind;
    }
    if (optind < request->argc && strcmp(request->argv[optind], "--") != 0)
        return true;
    optind += optind < request->argc;
    permute(request->argv);
    optind = operands_end = operands_start;
    return false;
}

static int parse(struct Request request)
{
    optarg = NULL;
    if (optind == 0 || optreset) {
        optind = operands_start = operands_end = 1;
        optreset = 0;
        group = NULL;
    }
    const char ordering = *request.options == '+' || *request.options == '-' ? *request.options++ : '\0';
    if (group != NULL)
        return parse_short(&request);
    if (optind > request.argc || !advance(&request, ordering == '\0' && getenv("POSIXLY_CORRECT") == NULL))
        return -1;
    char *const argument = request.argv[optind];
    if (is_operand(argument)) {
        if (ordering != '-')
            return -1;
        optarg = request.argv[optind++];
        return 1;
    }
    if (request.long_options != NULL && argument[1] == '-')
        return parse_long(&request, "--");
    if (request.long_only && (argument[2] != '\0' || strchr(request.options, argument[1]) == NULL))
        return parse_long(&request, "-");
    group = argument + 1;
    return parse_short(&request);
}

int getopt(int argc, char *const argv[], const char *options)
{
    return parse((struct Request){argc, (char **)argv, options, NULL, NULL, false});
}

int getopt_long(int argc, char *const *argv, const char *options, const struct option *long_options, int *index)
{
    return parse((struct Request){argc, (char **)argv, options, long_options, index, false});
}

int getopt_long_only(int argc, char *const *argv, const char *options, const struct option *long_options, int *index)
{
    return parse((struct Request){argc, (char **)argv, options, long_options, index, long_options != NULL});
}
