// Conversions between C strings and Fortran's strings, which are padded with blanks.
#include "bindings.h"

#include <string.h>

static size_t trimmed_length(const char *text, size_t length)
{
    while (length > 0 && text[length - 1] == ' ')
        length--;
    return length;
}

char *faasm_mpi_string(struct faasm_mpi_call *call, const char *text, size_t length, bool strips)
{
    length = trimmed_length(text, length);
    for (; strips && length > 0 && *text == ' '; length--)
        text++;
    char *copy = faasm_mpi_temporary(call, (int64_t)length + 1, 1);
    if (copy) {
        memcpy(copy, text, length);
        copy[length] = '\0';
    }
    return copy;
}

void faasm_mpi_pad(char *text, size_t length, const char *source)
{
    size_t used = strnlen(source, length);
    memcpy(text, source, used);
    memset(text + used, ' ', length - used);
}

// Converts `count` strings that start `stride` bytes apart, and appends a null pointer.
static char **string_array(struct faasm_mpi_call *call, const char *texts, size_t length,
                           size_t stride, int count)
{
    char **array = faasm_mpi_temporary(call, (int64_t)count + 1, sizeof *array);
    if (!array || count < 0)
        return array;
    for (int i = 0; i < count; i++)
        array[i] = faasm_mpi_string(call, texts + i * stride, length, true);
    array[count] = NULL;
    return array;
}

// Converts the strings that precede the first blank one.
static char **argument_list(struct faasm_mpi_call *call, const char *texts, size_t length,
                            size_t stride)
{
    int count = 0;
    while (trimmed_length(texts + count * stride, length) > 0)
        count++;
    return string_array(call, texts, length, stride, count);
}

char **faasm_mpi_argv(struct faasm_mpi_call *call, const char *argv, size_t length)
{
    return argv == faasm_mpi_argv_null_ ? MPI_ARGV_NULL : argument_list(call, argv, length, length);
}

// The arguments of a command are a row of the array, which is stored by columns.
char ***faasm_mpi_argvs(struct faasm_mpi_call *call, const char *argvs, size_t length, int count)
{
    if (argvs == faasm_mpi_argvs_null_)
        return MPI_ARGVS_NULL;
    char ***lists = faasm_mpi_temporary(call, count, sizeof *lists);
    for (int i = 0; lists && i < count; i++)
        lists[i] = argument_list(call, argvs + i * length, length, count * length);
    return lists;
}

char **faasm_mpi_commands(struct faasm_mpi_call *call, const char *texts, size_t length, int count)
{
    return string_array(call, texts, length, length, count);
}
