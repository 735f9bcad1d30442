// A buffer that doubles, with the allocator of programs with threads.
// cc: -fno-builtin -pthread
// run: --memory 1GiB
#include "doubling.c"
