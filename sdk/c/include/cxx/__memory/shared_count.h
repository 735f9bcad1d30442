// As in GNU's library, std::shared_ptr counts without atomic instructions until the program starts a thread.
#ifndef FAASM_CXX_SHARED_COUNT_H
#define FAASM_CXX_SHARED_COUNT_H

// These must not see the macro below.
#include <__config>
#include <__memory/addressof.h>
#include <typeinfo>

extern "C" {
// pthread_create defines and sets this.
__attribute__((__weak__, __visibility__("default"))) int __faasm_has_started_threads;
}

#define __atomic_add_fetch(count, change, order) \
    (__faasm_has_started_threads ? __atomic_add_fetch(count, change, order) : *(count) += (change))
#include_next <__memory/shared_count.h>
#undef __atomic_add_fetch

#endif
