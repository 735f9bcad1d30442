// Prints a variable as its initialization saw it, and a number that differs between initializations.
#include <stdio.h>
#include <stdlib.h>

static const char *value;
static unsigned nonce;

__attribute__((constructor)) static void initialize(void)
{
    value = getenv("VALUE");
    nonce = arc4random();
}

int main(void)
{
    printf("%s %u", value ? value : "unset", nonce);
    return 0;
}
