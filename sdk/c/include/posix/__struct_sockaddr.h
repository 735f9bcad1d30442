// Replaces the libc's definition, whose sa_data is empty. The size of the structure is the same.
#ifndef __wasilibc___struct_sockaddr_h
#define __wasilibc___struct_sockaddr_h

#include <__typedef_sa_family_t.h>

struct sockaddr {
    __attribute__((aligned(16))) sa_family_t sa_family;
    char sa_data[14];
};

#endif
