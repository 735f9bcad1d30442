// The granularity of mmap. The 64 KiB pages of WebAssembly are visible only to memory allocators.
#ifndef FAASM_POSIX_MACRO_PAGESIZE_H
#define FAASM_POSIX_MACRO_PAGESIZE_H

#define PAGESIZE 4096

#endif
