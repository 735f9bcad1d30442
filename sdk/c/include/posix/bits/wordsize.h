// glibc's name for the width of a long. Programs take its absence to mean 32 bits.
#if defined(__LP64__) && !defined(__WORDSIZE)
#define __WORDSIZE 64
#endif
