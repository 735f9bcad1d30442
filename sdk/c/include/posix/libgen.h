// As with glibc, this header replaces the GNU basename of string.h with the POSIX function.
#ifndef FAASM_POSIX_LIBGEN_H
#define FAASM_POSIX_LIBGEN_H

#ifdef __cplusplus
extern "C" {
#endif

char *dirname(char *path);
char *__xpg_basename(char *path);

#ifdef __cplusplus
}
#endif

#define basename __xpg_basename

#endif
