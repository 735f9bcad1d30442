// The allocator of programs with threads.
// cc: -fno-builtin -pthread
// run: --memory 64MiB
#include "allocation.c"
