// Each HTTP request runs main in a fresh instance. $(faasm sdk)/include/faasm/web.h documents the API.
#include <faasm.h>

#include <stdio.h>
#include <string.h>

int main(void)
{
    // stdout is the response, and stderr goes to the call's log.
    fprintf(stderr, "%s %s\n", faasm_request_method(), faasm_request_path());

    if (strcmp(faasm_request_path(), "/") != 0) {
        const char message[] = "Not found\n";
        return faasm_response_send(404, "text/plain", message, strlen(message)) < 0;
    }
    const char *name = faasm_request_query("name");
    if (faasm_response_begin(200, "text/plain; charset=utf-8") < 0)
        return 1;
    return printf("Hello, %s!\n", name != NULL ? name : "world") < 0;
}
