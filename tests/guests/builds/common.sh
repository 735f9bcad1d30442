# shellcheck shell=bash
# A common symbol extracts the archive member that initializes it. Other variables do not.
cat >main.c <<'END'
#include <stdio.h>
double gravity;
int zero = 0, function, tentative, (*read_chained)(void);
__attribute__((weak)) int weak;
int main(void) { printf("%.2f %d %d %d %d %d\n", gravity, zero, weak, function, tentative, read_chained()); }
END
echo 'double gravity = 9.81; int chained; static int get(void) { return chained; } int (*read_chained)(void) = get;' >a.c
echo 'int chained = 3;' >b.c
echo 'int zero = 1, weak = 2, tentative; void function(void) {}' >c.c
echo 'double gravity = 1.62;' >d.c
"$CC" -fcommon -c main.c a.c b.c c.c d.c
"$AR" rcs libvalues.a b.o a.o c.o d.o
"$CC" main.o -L. -lvalues -lvalues
run a.out
"$AR" rcsT thin.a b.o a.o c.o d.o
"$CC" -fcommon main.c thin.a
run a.out
