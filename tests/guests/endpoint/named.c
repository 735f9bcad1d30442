// A CGI program that responds with the variable NAME, and logs the path.
#include <stdio.h>
#include <stdlib.h>

int main(void)
{
    const char *name = getenv("NAME"), *path = getenv("PATH_INFO");
    fprintf(stderr, "serving %s\n", path ? path : "");
    printf("Status: 201 Created\r\nContent-Type: text/plain\r\n\r\n%s", name ? name : "unnamed");
    return 0;
}
