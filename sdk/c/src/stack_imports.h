// The imports with which a program reads its own stack, whose return addresses WebAssembly hides.
#ifndef FAASM_SRC_STACK_IMPORTS_H
#define FAASM_SRC_STACK_IMPORTS_H

#include <faasm/host_types.h>

// Writes opaque ids of the calling thread's frames, innermost first, and returns their number. It takes an address,
// because with LP64 a pointer would need an adapter, whose frame would come first.
__attribute__((import_module("faasm"), import_name("stack_capture")))
int32_t host_stack_capture(uint32_t frames, uint32_t max);
// Writes a line for a frame and for each function that is inlined into it, and returns the length of the text.
__attribute__((import_module("faasm"), import_name("frame_describe")))
int32_t host_frame_describe(uint64_t frame, char *text, uint32_t capacity);

#endif
