// Loads libraries in every way that dlopen knows, and says at the first that does other than it should.
#include <dlfcn.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define CHECK(what)                                                                                               \
    do {                                                                                                          \
        if (!(what)) {                                                                                            \
            printf("line %d: %s: %s\n", __LINE__, #what, dlerror());                                              \
            exit(1);                                                                                              \
        }                                                                                                         \
    } while (0)

int program_value = 1000, own_value = 50;
int program_twice(int number) { return 2 * number; }
static char notes[100];
void program_notes(char what) { notes[strlen(notes)] = what; }

static int noted(const char *what)
{
    const int same = strcmp(notes, what) == 0;
    memset(notes, 0, sizeof notes);
    return same;
}

static int says(const char *what)
{
    const char *const said = dlerror();
    if (said != NULL && strstr(said, what) != NULL)
        return dlerror() == NULL;
    printf("dlerror says \"%s\" and not \"%s\"\n", said, what);
    return 0;
}

static void uses_it(void)
{
    void *const plugin = dlopen("libplugin.so", RTLD_NOW);
    CHECK(plugin != NULL && noted("b"));
    int (*run)(int (*)(int), int) = dlsym(plugin, "plugin_run");
    CHECK(run != NULL && run(program_twice, 4) == 2 * 11 + 1000 + 7);
    int *const value = dlsym(plugin, "plugin_value");
    CHECK(value != NULL && *value == 7);
    *value = 8;
    int (*adds)(int) = dlsym(plugin, "plugin_adds");
    CHECK(adds(1) == 9);
    int (*(*gives)(int))(int) = dlsym(plugin, "plugin_gives");
    CHECK(gives(0) == adds && gives(1) == program_twice);
    CHECK(dlsym(RTLD_DEFAULT, "program_twice") == program_twice && dlsym(NULL, "program_value") == &program_value);
    CHECK(dlsym(RTLD_DEFAULT, "faasm.budget") == NULL);
    int (*own)(void) = dlsym(plugin, "plugin_own");
    CHECK(own() == 5 && own_value == 50);
    char *(*text)(double) = dlsym(plugin, "plugin_text");
    char *const given = text(2);
    CHECK(errno == ERANGE && strncmp(given, "1.414 ", 6) == 0 && strstr(given, strerror(ERANGE)) != NULL);
    free(given);
    CHECK(dlsym(plugin, "no_such_name") == NULL && says("no_such_name"));
    Dl_info about;
    CHECK(dladdr((void *)adds, &about) != 0 && strcmp(about.dli_sname, "plugin_adds") == 0);
    CHECK(strstr(about.dli_fname, "libplugin.so") != NULL && about.dli_saddr == (void *)adds);
    CHECK(dladdr(value, &about) != 0 && strcmp(about.dli_sname, "plugin_value") == 0);
    CHECK(dladdr(&program_value, &about) != 0 && strcmp(about.dli_sname, "program_value") == 0);
    CHECK(dlclose(plugin) == 0 && noted("e"));
    CHECK(dlclose(plugin) == -1 && says("invalid library handle") && dlsym(plugin, "plugin_run") == NULL);
}

static void counts_uses(void)
{
    CHECK(dlopen("libplugin.so", RTLD_NOW | RTLD_NOLOAD) == NULL);
    void *const first = dlopen("/plugins/libplugin.so", RTLD_LAZY);
    CHECK(first != NULL && noted("b"));
    // It is as new.
    int *const value = dlsym(first, "plugin_value");
    int (*calls)(void) = dlsym(first, "plugin_calls");
    CHECK(*value == 7 && calls() == 2 && calls() == 3);
    CHECK(dlopen("plugins/../plugins/libplugin.so", RTLD_NOW) == first && noted(""));
    CHECK(dlopen("libplugin.so", RTLD_NOW | RTLD_NOLOAD) == first);
    CHECK(dlclose(first) == 0 && dlclose(first) == 0 && noted(""));
    CHECK(dlclose(first) == 0 && noted("e"));
    for (int each = 0; each < 1000; each++) {
        void *const again = dlopen("libplugin.so", RTLD_NOW);
        int (*run)(int (*)(int), int) = dlsym(again, "plugin_run");
        CHECK(run(program_twice, 4) == 1029 && noted("b") && dlclose(again) == 0 && noted("e"));
    }
}

static void looks_names_up(void)
{
    void *const needs = dlopen("libneeds.so", RTLD_NOW | RTLD_LOCAL);
    CHECK(needs != NULL && noted("bB"));
    int (*adds)(int) = dlsym(needs, "needs_adds");
    CHECK(adds != NULL && adds(1) == 15 && dlsym(needs, "plugin_adds") != NULL);
    CHECK(dlsym(RTLD_DEFAULT, "needs_adds") == NULL && says("undefined symbol: needs_adds"));
    void *const program = dlopen(NULL, RTLD_NOW);
    CHECK(program != NULL && dlsym(program, "needs_adds") == NULL && dlsym(program, "program_twice") == program_twice);
    CHECK(dlopen("libneeds.so", RTLD_NOW | RTLD_GLOBAL) == needs);
    CHECK(dlsym(program, "needs_adds") == adds);
    CHECK(dlclose(needs) == 0 && dlclose(needs) == 0 && noted("Ee") && dlclose(program) == 0);
    CHECK(dlsym(RTLD_DEFAULT, "needs_adds") == NULL);
    void *const math = dlopen("libm.so.6", RTLD_LAZY);
    double (*cosine)(double) = dlsym(math, "cos");
    CHECK(cosine != NULL && cosine(0) == 1);
}

static void says_what_is_wrong(void)
{
    CHECK(dlopen("libnone.so", RTLD_NOW) == NULL && says("libnone.so: cannot open"));
    CHECK(dlopen("libplugin.so", 0) == NULL && says("invalid mode"));
    CHECK(dlopen("/plugins", RTLD_NOW) == NULL && says("/plugins: cannot open"));
    CHECK(dlopen("bad/empty.so", RTLD_NOW) == NULL && says("bad/empty.so"));
    CHECK(dlopen("bad/text.so", RTLD_NOW) == NULL && says("not a WebAssembly module"));
    CHECK(dlopen("bad/program.so", RTLD_NOW) == NULL && says("not a shared library"));
    CHECK(dlopen("bad/half.so", RTLD_NOW) == NULL && says("bad/half.so"));
    CHECK(dlopen("bad/large.so", RTLD_NOW) == NULL && says("bad/large.so"));
    CHECK(dlopen("bad/traps.so", RTLD_NOW) == NULL && says("bad/traps.so"));
    CHECK(dlopen("liblacks.so", RTLD_NOW) == NULL && says("undefined symbol: nobody_has_this"));
    void *const lacks = dlopen("liblacks.so", RTLD_LAZY);
    int (*run)(int) = dlsym(lacks, "lacks_run");
    CHECK(run != NULL && run(0) == 3);
}

int main(int argc, char **argv)
{
    CHECK(dlopen("libplugin.so", RTLD_NOW) == NULL && says("libplugin.so: cannot open"));
    setenv("LD_LIBRARY_PATH", "/none:/plugins", 1);
    uses_it();
    counts_uses();
    looks_names_up();
    says_what_is_wrong();
    if (argc > 1 && argv[1] != NULL) {
        int (*run)(int) = dlsym(dlopen("liblacks.so", RTLD_LAZY), "lacks_run");
        return run(argc);
    }
    // What is open then ends with the program.
    CHECK(dlopen("libplugin.so", RTLD_NOW) != NULL);
    // As with glibc, a library stays loaded once the program has found one of its symbols with RTLD_DEFAULT.
    void *const needs = dlopen("libneeds.so", RTLD_NOW | RTLD_GLOBAL);
    CHECK(dlsym(RTLD_DEFAULT, "needs_adds") != NULL && dlclose(needs) == 0 && noted("bB"));
    puts("all is as it should be");
    return 0;
}
