# shellcheck shell=bash
# Link-time optimization with setjmp, exceptions, threads, archives and wrapped functions.
cat >jump.c <<'END'
#include <setjmp.h>
_Thread_local int jumps = 10;
static jmp_buf buffer;
void leave(int value) { jumps++; longjmp(buffer, value); }
int protect(void (*body)(void)) { if (setjmp(buffer)) return jumps; body(); return -1; }
END
cat >throw.cpp <<'END'
#include <stdio.h>
struct Guard { ~Guard() { puts("unwound"); } };
void fail(int value) { Guard guard; throw value; }
END
cat >main.cpp <<'END'
#include <pthread.h>
#include <stdio.h>
extern "C" { int protect(void (*)()), plain(); void leave(int); }
void fail(int);
static void *work(void *)
{
    printf("%d\n", protect([] { leave(1); }));
    printf("%d\n", plain());
#ifdef CATCH
    try { fail(7); } catch (int value) { printf("caught %d\n", value); }
#endif
    return nullptr;
}
int main()
{
    struct Guard { ~Guard() { puts("done"); } } guard;
    work(nullptr);
#ifdef THREAD
    pthread_t thread;
    return pthread_create(&thread, nullptr, work, nullptr) || pthread_join(thread, nullptr);
#endif
}
END
echo 'extern _Thread_local int jumps; int plain(void) { return 2 * jumps; }' >plain.c
echo 'int puts(const char *); __attribute__((constructor)) void unused(void) { puts("whole"); }' >unused.c
echo 'int __real_protect(void *); int __wrap_protect(void *body) { return 100 + __real_protect(body); }' >wrap.c
"$CC" -c plain.c

# The reference is built without the option, with which gcc would ignore --wrap.
modes=(-fno-lto -fno-lto)
[ -z "$SDK" ] || modes=(-flto -flto=thin)
for lto in "${modes[@]}"; do
    "$CC" -O2 "$lto" -c jump.c throw.cpp unused.c wrap.c
    "$CXX" -O2 "$lto" -DCATCH -c main.cpp
    "$AR" rcs libmixed.a jump.o plain.o throw.o unused.o
    "$CXX" main.o -L. -lmixed
    run a.out
    "$CXX" -O3 "$lto" -DCATCH -DTHREAD main.cpp -Wl,--whole-archive libmixed.a -Wl,--no-whole-archive
    run a.out
    "$AR" rcsT thin.a jump.o plain.o unused.o wrap.o
    "$CXX" -O2 "$lto" main.cpp thin.a -Wl,--wrap=protect
    run a.out
    "$CXX" -O2 "$lto" main.cpp jump.o plain.o
    run a.out

    # This links without a message only if `zero` is inlined into the other file.
    echo 'int zero(void) { return 0; }' >zero.c
    echo 'int zero(void), absent(void); int main(void) { return zero() && absent(); }' >inlined.c
    "$CC" -O2 "${lto/no-/}" inlined.c zero.c 2>&1
done
"$CC" -flto inlined.c zero.c zero.c 2>messages || grep -om1 zero messages | uniq
