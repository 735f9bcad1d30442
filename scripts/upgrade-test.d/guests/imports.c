// Uses the new import that its argument selects. As an endpoint, it returns the client's address.
#include <cblas.h>
#include <faasm/actor.h>
#include <faasm/objects.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

// Large enough for the host to compute the product.
enum { ORDER = 32 };

static int child(void) { return 0; }

static bool succeeds(int call)
{
    if (call < 0)
        fprintf(stderr, "%s\n", call_error(-1));
    return call >= 0 && await_call(call) == 0;
}

static bool multiplies(void)
{
    static double a[ORDER * ORDER], c[ORDER * ORDER];
    for (int i = 0; i < ORDER * ORDER; i++)
        a[i] = 2;
    cblas_dgemm(CblasColMajor, CblasNoTrans, CblasNoTrans, ORDER, ORDER, ORDER, 1, a, ORDER, a, ORDER, 0, c, ORDER);
    for (int i = 0; i < ORDER * ORDER; i++)
        if (c[i] != 4 * ORDER)
            return false;
    return true;
}

static bool stores_object(void)
{
    faasm_object object;
    char byte = 0;
    return object_put("x", 1, &object) == 0 && object_get(&object, 0, &byte, 1) == 1 && byte == 'x';
}

static bool works(const char *name)
{
    if (strcmp(name, "pid") == 0)
        return getpid() > 0;
    if (strcmp(name, "blas") == 0)
        return multiplies();
    if (strcmp(name, "object") == 0)
        return stores_object();
    if (strcmp(name, "hint") == 0)
        return succeeds(chain_call_ptr_with(child, NULL, 0, &(faasm_call_options){.near_key = "key"}));
    if (strcmp(name, "cpus") == 0)
        return succeeds(chain_call_ptr_with(child, NULL, 0, &(faasm_call_options){.cpus = 0.5}));
    return strcmp(name, "actor") == 0 && succeeds(actor_call("durable", "guest", NULL, 0));
}

int main(int argc, char **argv)
{
    const char *client = getenv("REMOTE_ADDR");
    if (client != NULL)
        return faasm_response_send(200, "text/plain", client, strlen(client)) < 0;
    return argc != 2 || !works(argv[1]) || write_call_output("ok", 2) < 0;
}
