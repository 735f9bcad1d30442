// As with glibc, every header brings the macros of <sys/cdefs.h>.
#ifndef FAASM_POSIX_FEATURES_H
#define FAASM_POSIX_FEATURES_H

#include_next <features.h>

#include <bits/wordsize.h>
#include <sys/cdefs.h>

#endif
