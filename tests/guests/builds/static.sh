# shellcheck shell=bash
# -static and -Bstatic select the archive where there is also a shared library.
echo 'const char *kind(void) { return KIND; }' >kind.c
echo 'int puts(const char *); const char *kind(void); int main(void) { puts(kind()); }' >main.c
"$CC" -DKIND='"shared"' -fPIC -shared kind.c -o libkind.so
"$CC" -DKIND='"static"' -c kind.c
"$AR" rcs libkind.a kind.o
"$CC" main.c -L. -lkind -static
run a.out
"$CC" main.c -L. -Wl,-Bstatic -lkind -Wl,-Bdynamic
run a.out
