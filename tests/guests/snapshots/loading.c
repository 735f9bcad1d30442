// Loads a library in each call. LEAVE makes the initialization load it.
#include <dlfcn.h>
#include <faasm/core.h>
#include <stdio.h>
#include <stdlib.h>

static int base;

static void *load(void) { return dlopen("/lib/libcount.so", RTLD_NOW); }

FAASM_ZYGOTE()
{
    base = 4;
    return getenv("LEAVE") != NULL && load() == NULL;
}

int main(void)
{
    void *const library = load();
    if (library == NULL)
        return puts(dlerror()), 1;
    int (*const count)(void) = (int (*)(void))dlsym(library, "count");
    printf("%d %d", base++, count());
    return 0;
}
