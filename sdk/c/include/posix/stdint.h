// What programs expect of stdint.h beyond the libc's.
#ifndef FAASM_POSIX_STDINT_H
#define FAASM_POSIX_STDINT_H

#include_next <stdint.h>

#include <bits/types.h>
#include <bits/wordsize.h>

// The libc's limits of these are ints, and the types are longs: std::min(SIZE_MAX, length) would not compile, and
// configure scripts would find stdint.h broken.
#ifdef SIZE_MAX
#undef SIZE_MAX
#define SIZE_MAX __SIZE_MAX__
#undef PTRDIFF_MIN
#undef PTRDIFF_MAX
#define PTRDIFF_MIN (-__PTRDIFF_MAX__ - 1)
#define PTRDIFF_MAX __PTRDIFF_MAX__
#undef INTPTR_MIN
#undef INTPTR_MAX
#undef UINTPTR_MAX
#define INTPTR_MIN (-__INTPTR_MAX__ - 1)
#define INTPTR_MAX __INTPTR_MAX__
#define UINTPTR_MAX __UINTPTR_MAX__
#endif

// wint_t has a sign here.
#ifdef WINT_MAX
#undef WINT_MIN
#undef WINT_MAX
#define WINT_MIN (-__WINT_MAX__ - 1)
#define WINT_MAX __WINT_MAX__
#endif

#endif
