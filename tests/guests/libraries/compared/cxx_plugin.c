// A C program that opens a C++ library, which uses the language but not the standard library.
// build: -shared -xc++ -lstdc++ -o plugins/libshapes.so
// build: -o program
#include <dlfcn.h>
#include <stdio.h>

#ifdef __cplusplus

struct Shape {
    virtual ~Shape() {}
    virtual int corners() const = 0;
};

struct Square : Shape {
    int corners() const override { return 4; }
};

extern "C" int count_corners(void)
{
    static Shape *const shape = new Square;
    Shape *const volatile unknown = shape;
    return dynamic_cast<Square *>(unknown) != nullptr ? unknown->corners() : 0;
}

#else

int main(void)
{
    void *const library = dlopen("plugins/libshapes.so", RTLD_NOW);
    if (library == NULL)
        return puts(dlerror());
    printf("%d corners\n", ((int (*)(void))dlsym(library, "count_corners"))());
    return 0;
}

#endif
