// Opens libplugin.so, and prints why that fails.
#include <dlfcn.h>
#include <stdio.h>

int main(void)
{
    puts(dlopen("./libplugin.so", RTLD_NOW) == NULL ? dlerror() : "opened");
}
