// The type of a pointer in WebAssembly's assembly language. entry.S includes this too.
#ifndef FAASM_SRC_POINTER_TYPE_H
#define FAASM_SRC_POINTER_TYPE_H

#ifdef __wasm64__
#define POINTER_TYPE i64
#define POINTER_TYPE_NAME "i64"
#else
#define POINTER_TYPE i32
#define POINTER_TYPE_NAME "i32"
#endif

#endif
