// Defines the names of faasm/objects.h and faasm/scheduling.h for itself, and returns 0.
#include <faasm.h>

typedef int faasm_object, faasm_call_options;

int object_put, object_get, object_size, object_release;

int chain_call_with(void)
{
    return object_put + object_get + object_size + object_release;
}

int main(void)
{
    return write_call_output("", chain_call_with());
}
