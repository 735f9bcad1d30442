// Objects of threads that have a destructor, in C++: the toolchain's library leaves their end to the libc,
// which has none for threads. They end with the program.
int __cxa_atexit(void (*destroy)(void *), void *object, void *module);

int __cxa_thread_atexit(void (*destroy)(void *), void *object, void *module)
{
    return __cxa_atexit(destroy, object, module);
}
