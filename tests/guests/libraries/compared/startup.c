// A program that is linked against libraries: search paths, interposition, data and the order of initialization.
// build: -shared -DDEEP -Wl,-soname,libdeep.so.2 -o lib/deep/libdeep.so.2
// build: -shared -DFIRST lib/deep/libdeep.so.2 -Wl,-soname,libfirst.so.1,-rpath,$ORIGIN/deep -o lib/libfirst.so.1
// symlink: libfirst.so.1 lib/libfirst.so
// build: -shared -DSECOND -Wl,--version-script=startup.map -o lib/libsecond.so
// build: -shared -DSYMBOLIC -Wl,-Bsymbolic -o lib/libsymbolic.so
// build: -Llib -lfirst -lsecond -lsymbolic -Wl,-rpath,${ORIGIN}/lib -o program
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define SHOW(format, value) printf("%s = " format "\n", #value, value)
#define LIFETIME(name)                                                                     \
    static void at_exit(void) { printf("atexit of %s\n", name); }                          \
    __attribute__((constructor)) static void construct(void)                               \
    {                                                                                      \
        printf("constructor of %s\n", name);                                               \
        atexit(at_exit);                                                                   \
    }                                                                                      \
    __attribute__((destructor)) static void destruct(void) { printf("destructor of %s\n", name); }

const char *everywhere(void), *in_libraries(void), *breadth_first(void), *hook(void), *chain(void);
void first_report(void), second_report(void), symbolic_report(void);
extern int defined_twice, counter, table[3], *counter_pointer;
extern const char *(*const function_pointer)(void);

#if defined DEEP
LIFETIME("deep")
const char *breadth_first(void) { return "deep"; }
long double deep_convert(long long number) { return number; }
#elif defined FIRST
LIFETIME("first")
int defined_twice = 1, counter = 10, table[3] = {1, 2, 3}, *counter_pointer = &counter;
_Thread_local int per_thread = 6;
__attribute__((weak)) int weak_setting = 1;
__attribute__((weak)) const char *hook(void) { return "first"; }
__attribute__((visibility("hidden"))) const char *hidden(void) { return "first"; }
const char *everywhere(void) { return "first"; }
const char *in_libraries(void) { return "first"; }
const char *hidden_in_program(void) { return "first"; }
const char *(*const function_pointer)(void) = in_libraries;
const char *chain(void) { return ((const char *(*)(void))dlsym(RTLD_NEXT, "chain"))(); }
extern int missing_variable __attribute__((weak));
int missing_function(void) __attribute__((weak));
long double deep_convert(long long number);

int atoi(const char *text) { return 1000 + ((int (*)(const char *))dlsym(RTLD_NEXT, "atoi"))(text); }

void first_report(void)
{
    static _Thread_local int own_per_thread = 3;
    printf("first: %d %d\n", ++own_per_thread, errno == EDOM);
    printf("first: %s %s %s %s %s\n", everywhere(), hook(), hidden(), hidden_in_program(), breadth_first());
    printf("first: %d %d %d %d %d\n", defined_twice, weak_setting, counter++, table[2], per_thread);
    printf("first: %d %d %.1Lf\n", &missing_variable == NULL, missing_function == NULL, deep_convert(1LL << 40));
}
#elif defined SECOND
LIFETIME("second")
const char *everywhere(void) { return "second"; }
const char *in_libraries(void) { return "second"; }
const char *breadth_first(void) { return "second"; }
const char *chain(void) { return "second"; }
const char *local_name(void) { return "second"; }
const char *local_only(void) { return "second"; }
void second_report(void) { printf("second: %s %s %s\n", everywhere(), in_libraries(), local_name()); }
#elif defined SYMBOLIC
LIFETIME("symbolic")
int defined_twice = 3;
const char *everywhere(void) { return "symbolic"; }
void symbolic_report(void) { printf("symbolic: %s %d\n", everywhere(), defined_twice); }
#else
__attribute__((constructor)) static void construct(void) { puts("constructor of the program"); }
__attribute__((destructor)) static void destruct(void) { puts("destructor of the program"); }
int defined_twice = 100, weak_setting = 200;
extern _Thread_local int per_thread;
const char *everywhere(void) { return "program"; }
const char *hook(void) { return "program"; }
const char *hidden(void) { return "program"; }
const char *local_name(void) { return "program"; }
__attribute__((visibility("hidden"))) const char *hidden_in_program(void) { return "program"; }

char *getenv(const char *name)
{
    char *(*const next)(const char *) = (char *(*)(const char *))dlsym(RTLD_NEXT, "getenv");
    return strcmp(name, "WRAPPED") == 0 ? next("REAL") : next(name);
}

int main(void)
{
    counter += 5;
    table[2] = 30;
    per_thread++;
    errno = EDOM;
    first_report();
    second_report();
    symbolic_report();
    SHOW("%d", defined_twice);
    SHOW("%d", counter);
    SHOW("%d", counter_pointer == &counter);
    SHOW("%d", function_pointer == in_libraries);
    SHOW("%d", dlsym(RTLD_DEFAULT, "in_libraries") == (void *)in_libraries);
    SHOW("%d", dlsym(RTLD_DEFAULT, "local_only") == NULL);
    SHOW("%s", chain());
    SHOW("%s", ((const char *(*)(void))dlsym(RTLD_NEXT, "everywhere"))());
    int (*volatile convert)(const char *) = atoi;
    SHOW("%d", convert("42"));
    setenv("REAL", "from the libc", 1);
    SHOW("%s", getenv("WRAPPED"));

    void *const by_soname = dlopen("libfirst.so.1", RTLD_NOW | RTLD_NOLOAD);
    SHOW("%d", by_soname != NULL && dlopen("lib/../lib/libfirst.so.1", RTLD_NOW) == by_soname);
    SHOW("%s", ((const char *(*)(void))dlsym(by_soname, "breadth_first"))());
    SHOW("%d", dlsym(by_soname, "in_libraries") == (void *)in_libraries);
    SHOW("%d", dlclose(by_soname) + dlclose(by_soname));
    Dl_info info;
    SHOW("%d", dladdr((void *)second_report, &info));
    printf("%s in %s\n", info.dli_sname, strrchr(info.dli_fname, '/'));
    return 0;
}
#endif
