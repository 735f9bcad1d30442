// Libraries that are opened at run time: scopes, flags, cycles and unloading.
// build: -shared -DBASE -Wl,-soname,libbase.so -o plugins/libbase.so
// build: -shared -DTOP -Lplugins -lbase -o plugins/libtop.so
// build: -shared -DLAZY -Wl,-rpath,$ORIGIN/inner -o plugins/liblazy.so
// build: -shared -DOWN=1 -o plugins/libown.so
// build: -shared -DOWN=2 -o plugins/libdeepbind.so
// build: -shared -DOWN=3 -Wl,-z,nodelete -o plugins/inner/libinner.so
// build: -shared -DODD -o plugins/libodd.so
// build: -shared -DEVEN -Lplugins -lodd -Wl,-rpath,$ORIGIN -o plugins/libeven.so
// build: -shared -DODD -Lplugins -leven -Wl,-rpath,$ORIGIN -o plugins/libodd.so
// build: -rdynamic -o program
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define SHOW(value) printf("%s = %d\n", #value, (int)(value))
#define TEXT(name) #name
#define LIFETIME(name)                                                                             \
    static void at_exit(void) { printf("atexit of %s\n", TEXT(name)); }                            \
    __attribute__((constructor)) static void construct(void)                                       \
    {                                                                                              \
        printf("constructor of %s\n", TEXT(name));                                                 \
        atexit(at_exit);                                                                           \
    }                                                                                              \
    __attribute__((destructor)) static void destruct(void) { printf("destructor of %s\n", TEXT(name)); }

int base(void), shared(void), is_even(int number), is_odd(int number);

#if defined BASE
LIFETIME(base)
static int calls;
int base(void) { return ++calls; }
#elif defined TOP
LIFETIME(top)
int top(void) { return 100 + base(); }
int top_sees_base(void) { return dlsym(RTLD_DEFAULT, "base") == (void *)base; }
int top_next_is_base(void) { return dlsym(RTLD_NEXT, "base") == (void *)base; }
#elif defined LAZY
LIFETIME(lazy)
int lazy(void) { return 200 + base(); }
int open_inner(void) { return dlopen("libinner.so", RTLD_NOW) != NULL; }

static int unnamed(void)
{
    Dl_info info;
    return dladdr((void *)unnamed, &info) && info.dli_sname == NULL && strstr(info.dli_fname, "liblazy.so") != NULL;
}
int finds_own_path(void) { return unnamed(); }
#elif defined OWN
LIFETIME(OWN)
int variable = OWN;
int shared(void) { return OWN; }
int own(void) { return 100 * shared() + variable; }
#elif defined ODD
int is_odd(int number) { return number != 0 && is_even(number - 1); }
#elif defined EVEN
LIFETIME(cycle)
int is_even(int number) { return number == 0 || is_odd(number - 1); }
int ten_is_even(void) { return is_even(10); }
#else
__attribute__((constructor)) static void construct(void) { puts("constructor of the program"); }
__attribute__((destructor)) static void destruct(void) { puts("destructor of the program"); }
int variable = 9;
int shared(void) { return 9; }

static int call(void *library, const char *name)
{
    int (*const function)(void) = (int (*)(void))dlsym(library, name);
    if (library == NULL || function == NULL) {
        printf("%s: %s\n", name, dlerror());
        exit(1);
    }
    return function();
}

static int is_loaded(const char *name)
{
    void *const library = dlopen(name, RTLD_LAZY | RTLD_NOLOAD);
    return library != NULL && dlclose(library) == 0;
}

static void dependencies(void)
{
    SHOW(dlopen("plugins/libtop.so", RTLD_NOW) == NULL);
    puts(dlerror());
    void *const lower = dlopen("plugins/libbase.so", RTLD_NOW), *const upper = dlopen("plugins/libtop.so", RTLD_NOW);
    SHOW(call(upper, "top"));
    SHOW(call(upper, "top_sees_base"));
    SHOW(call(upper, "top_next_is_base"));
    SHOW(dlsym(RTLD_DEFAULT, "base") == NULL);
    SHOW(dlsym(upper, "puts") == (void *)puts);
    SHOW(symlink("plugins/libtop.so", "link.so") == 0 && dlopen("./link.so", RTLD_NOW) == upper);
    SHOW(dlclose(upper) + dlclose(lower));
    SHOW(is_loaded("libbase.so"));
    SHOW(dlclose(upper));
    SHOW(is_loaded("libbase.so"));
}

static void lazy_binding(void)
{
    SHOW(dlopen("plugins/liblazy.so", RTLD_NOW) == NULL);
    puts(dlerror());
    void *const lazy = dlopen("plugins/liblazy.so", RTLD_LAZY);
    void *const provider = dlopen("plugins/libbase.so", RTLD_LAZY | RTLD_GLOBAL);
    SHOW(call(lazy, "lazy"));
    SHOW(call(lazy, "finds_own_path"));
    SHOW(dlopen("libinner.so", RTLD_NOW) == NULL);
    SHOW(call(lazy, "open_inner"));
    SHOW(dlclose(provider));
    SHOW(call(lazy, "lazy"));
    SHOW(dlclose(lazy));
    SHOW(is_loaded("plugins/libbase.so"));
}

int main(void)
{
    dependencies();
    lazy_binding();
    void *const cycle = dlopen("plugins/libeven.so", RTLD_NOW);
    SHOW(call(cycle, "ten_is_even"));
    SHOW(dlclose(cycle));
    SHOW(is_loaded("plugins/libodd.so"));
    void *const own = dlopen("plugins/libown.so", RTLD_NOW | RTLD_NODELETE);
    SHOW(call(own, "own"));
    SHOW(call(own, "shared"));
    SHOW(dlclose(own));
    SHOW(is_loaded("plugins/libown.so"));
    SHOW(call(dlopen("plugins/libdeepbind.so", RTLD_NOW | RTLD_DEEPBIND), "own"));
    return 0;
}
#endif
