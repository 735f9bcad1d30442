// Reading from a stream leaves the count of its recursive lock alone.
// cc: -pthread
#include <pthread.h>
#include <wchar.h>

#include "report.h"

static void *try_lock(void *stream)
{
    SHOW(ftrylockfile(stream) == 0);
    return NULL;
}

int main(void)
{
    FILE *const stream = fopen("text", "w+");
    fputs("abc", stream);
    rewind(stream);
    flockfile(stream);
    flockfile(stream);
    SHOW(getc(stream));
    SHOW(fwide(stream, 0) < 0);
    funlockfile(stream);
    funlockfile(stream);
    pthread_t other;
    SHOW(pthread_create(&other, NULL, try_lock, stream) == 0 && pthread_join(other, NULL) == 0);
    return 0;
}
