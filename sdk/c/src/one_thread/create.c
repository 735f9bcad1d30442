// pthread_create for a program that is linked without threads.
#include <errno.h>
#include <pthread.h>
#include <unistd.h>

// Programs tend to print the error as a number, or not to look at it.
int pthread_create(pthread_t *__restrict thread, const pthread_attr_t *__restrict attributes,
                   void *(*run)(void *), void *__restrict argument)
{
    static const char text[] = "pthread_create: cannot create a thread: this program was linked without threads; "
                               "see the warning from the link step\n";
    static int told;
    (void)thread, (void)attributes, (void)run, (void)argument;
    if (!told)
        told = write(STDERR_FILENO, text, sizeof text - 1) > 0;
    return EAGAIN;
}
