// The destructors of C++ thread_local objects.
#include <stdlib.h>

static _Thread_local struct Local {
    struct Local *next;
    void (*destroy)(void *);
    void *object;
} *locals;

void __faasm_destroy_thread_locals(void);
int __cxa_thread_atexit(void (*destroy)(void *), void *object, void *module);

int __cxa_thread_atexit(void (*destroy)(void *), void *object, void *module)
{
    (void)module;
    struct Local *const local = malloc(sizeof *local);
    if (local == NULL)
        return -1;
    *local = (struct Local){locals, destroy, object};
    locals = local;
    return 0;
}

void __faasm_destroy_thread_locals(void)
{
    while (locals != NULL) {
        const struct Local local = *locals;
        free(locals);
        locals = local.next;
        local.destroy(local.object);
    }
}
