// Inline definitions of the functions for which the libc has no macro. Its locales classify only ASCII.
#ifndef FAASM_POSIX_CTYPE_H
#define FAASM_POSIX_CTYPE_H

#include_next <ctype.h>

// In C, a program may still define these functions itself.
#if !defined(__cplusplus) && defined(__OPTIMIZE__)
#define __FAASM_INLINE extern __inline __attribute__((__gnu_inline__))

__FAASM_INLINE int(tolower)(int __c) { return __c + ((unsigned)__c - 'A' < 26) * ('a' - 'A'); }
__FAASM_INLINE int(toupper)(int __c) { return __c - ((unsigned)__c - 'a' < 26) * ('a' - 'A'); }
__FAASM_INLINE int(isblank)(int __c) { return (__c == ' ') | (__c == '\t'); }
__FAASM_INLINE int(iscntrl)(int __c) { return ((unsigned)__c < ' ') | (__c == 0x7f); }
__FAASM_INLINE int(isalnum)(int __c) { return (((unsigned)__c | 32) - 'a' < 26) | ((unsigned)__c - '0' < 10); }
__FAASM_INLINE int(isxdigit)(int __c) { return (((unsigned)__c | 32) - 'a' < 6) | ((unsigned)__c - '0' < 10); }
__FAASM_INLINE int(ispunct)(int __c) { return ((unsigned)__c - '!' < 94) & !(isalnum)(__c); }

#undef __FAASM_INLINE
#endif

#endif
