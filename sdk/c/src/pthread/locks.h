// The bits of the attributes of locks.
#ifndef FAASM_SRC_PTHREAD_LOCKS_H
#define FAASM_SRC_PTHREAD_LOCKS_H

#include "thread.h"

enum { TYPE = 0x3, ROBUST = 0x4, PROTOCOL = 0x30, SHARED = 0x80, CEILING = 0x7f00, MONOTONIC = 0x8000 };

#endif
