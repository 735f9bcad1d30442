// Formats whose widths differ from those of their arguments, which works on x86-64.
// cc: -w
#include <stdio.h>
#include <string.h>

#define LOG(...) printf(__VA_ARGS__)

int main(void)
{
    int k = 7, array[10];
    long n = 1000;
    char name[32];
    printf("%d %d\n", sizeof array, k);
    printf("%d %d %u %d\n", strlen("abc"), n, n, k);
    printf("%ld %ld %lu %s\n", k, k + 1, 9u, "text");
    printf("%*d|%.*s|\n", sizeof(int), k, strlen("ab"), "abc");
    sprintf(name, "part-%04d-%d", n, k);
    LOG("%s %d %d\n", name, n, k);
}
