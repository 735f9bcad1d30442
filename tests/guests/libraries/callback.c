// A library calls a function of the program through a type that lacks its result.
#include <dlfcn.h>
#include <stdio.h>

#ifdef LIBRARY
void visit(void (*callback)(void *, void *, void *))
{
    callback("a", "b", "c");
}
#else
static int print(char *first, char *second, char *third)
{
    return printf("%s%s%s\n", first, second, third);
}

int main(void)
{
    void (*visit)(void *) = dlsym(dlopen("./libvisit.so", RTLD_NOW), "visit");
    visit(print);
}
#endif
