// The functions of Faasm's interface that store pointers. The compiler driver links the module `env32` to the host's
// functions of the same names.
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "../locked.h"

#define IMPORT(name) __attribute__((import_module("env32"), import_name("__faasm_" #name))) host_##name
// No allocation has this address.
#define UNWRITTEN UINT32_MAX

int IMPORT(await_call_output)(unsigned call, uint32_t *output, int *length);
int IMPORT(s3_get_key_bytes)(const char *bucket, const char *key, uint32_t *buffer, int *length, bool may_be_missing);
int IMPORT(s3_get_num_buckets)(void);
int IMPORT(s3_get_num_keys_with_prefix)(const char *bucket, const char *prefix);
void IMPORT(s3_list_buckets)(uint32_t *names, int *lengths);
void IMPORT(s3_list_keys_with_prefix)(const char *bucket, const char *prefix, uint32_t *names, int *lengths);

// The last count of a query, from which the program has sized its arrays.
struct Count {
    struct Count *next;
    // NULL for the list of buckets.
    char *bucket;
    char *prefix;
    int count;
};

static struct Count *counts;
LOCK(counts_lock);

static void store_pointer(void *into, uint32_t address)
{
    if (address != UNWRITTEN)
        *(void **)into = (void *)(uintptr_t)address;
}

int __faasm_await_call_output(unsigned call, char **output, int *length)
{
    uint32_t address = UNWRITTEN;
    const int result = host_await_call_output(call, output != NULL ? &address : NULL, length);
    store_pointer(output, address);
    return result;
}

int __faasm_s3_get_key_bytes(const char *bucket, const char *key, void *buffer, int *length, bool may_be_missing)
{
    uint32_t address = UNWRITTEN;
    const int result = host_s3_get_key_bytes(bucket, key, &address, length, may_be_missing);
    store_pointer(buffer, address);
    return result;
}

// As in the host, a failure aborts the call, because these functions cannot report one.
static void *allocated(void *memory)
{
    if (memory == NULL) {
        fputs("failed to allocate memory for an S3 result\n", stderr);
        abort();
    }
    return memory;
}

static struct Count *find_count(const char *bucket, const char *prefix)
{
    for (struct Count *each = counts; each != NULL; each = each->next) {
        const bool has_keys = bucket != NULL && each->bucket != NULL;
        if (has_keys ? strcmp(bucket, each->bucket) == 0 && strcmp(prefix, each->prefix) == 0 : bucket == each->bucket)
            return each;
    }
    return NULL;
}

static int count_in_host(const char *bucket, const char *prefix)
{
    return bucket == NULL ? host_s3_get_num_buckets() : host_s3_get_num_keys_with_prefix(bucket, prefix);
}

static int count_names(const char *bucket, const char *prefix)
{
    LOCKED(counts_lock);
    struct Count *record = find_count(bucket, prefix);
    if (record == NULL) {
        record = allocated(malloc(sizeof *record));
        *record = (struct Count){counts, bucket == NULL ? NULL : allocated(strdup(bucket)), allocated(strdup(prefix)), 0};
        counts = record;
    }
    return record->count = count_in_host(bucket, prefix);
}

// Writes exactly as many names as the program has counted, padded with empty ones.
static void list_names(const char *bucket, const char *prefix, char **names, int *lengths)
{
    LOCKED(counts_lock);
    const int found = count_in_host(bucket, prefix);
    const struct Count *const record = find_count(bucket, prefix);
    const int wanted = record != NULL ? record->count : found;
    uint32_t *const addresses = allocated(calloc((size_t)found, sizeof *addresses));
    int *const found_lengths = allocated(calloc((size_t)found, sizeof *found_lengths));
    if (bucket == NULL)
        host_s3_list_buckets(addresses, found_lengths);
    else
        host_s3_list_keys_with_prefix(bucket, prefix, addresses, found_lengths);
    for (int index = 0; index < wanted; index++) {
        names[index] = index < found ? (char *)(uintptr_t)addresses[index] : allocated(strdup(""));
        lengths[index] = index < found ? found_lengths[index] : 0;
    }
    for (int index = wanted; index < found; index++)
        free((char *)(uintptr_t)addresses[index]);
    free(addresses);
    free(found_lengths);
}

int __faasm_s3_get_num_buckets(void) { return count_names(NULL, ""); }
int __faasm_s3_get_num_keys(const char *bucket) { return count_names(bucket, ""); }
int __faasm_s3_get_num_keys_with_prefix(const char *bucket, const char *prefix) { return count_names(bucket, prefix); }

void __faasm_s3_list_buckets(void *names, int *lengths) { list_names(NULL, "", names, lengths); }
void __faasm_s3_list_keys(const char *bucket, void *names, int *lengths) { list_names(bucket, "", names, lengths); }

void __faasm_s3_list_keys_with_prefix(const char *bucket, const char *prefix, void *names, int *lengths)
{
    list_names(bucket, prefix, names, lengths);
}
