// An exception that nobody catches ends the program, and is named on stderr. WebAssembly has no place
// for that but around main, and around a thread.
#include <cxxabi.h>
#include <exception>
#include <stdio.h>
#include <stdlib.h>
#include <typeinfo>

namespace {

void print_what()
{
    try {
        throw;
    } catch (const std::exception &exception) {
        fprintf(stderr, "  what():  %s\n", exception.what());
    } catch (...) {
    }
}

[[noreturn]] void end()
{
    fflush(stdout);
    const std::type_info *type = abi::__cxa_current_exception_type();
    if (type == nullptr) {
        fputs("terminate called without an active exception\n", stderr);
        abort();
    }
    char *plain = abi::__cxa_demangle(type->name(), nullptr, nullptr, nullptr);
    fprintf(stderr, "terminate called after throwing an instance of '%s'\n",
            plain != nullptr ? plain : type->name());
    print_what();
    abort();
}

// Before the program's own constructors, which may set another.
__attribute__((constructor(101))) void handle() { std::set_terminate(end); }

}

extern "C" int program_main(void) __asm__("__real_" MAIN);
extern "C" int guarded_main(void) __asm__("__wrap_" MAIN);

#ifdef __wasm_atomics__
// src/pthread runs each thread in this.
extern "C" void *__faasm_guard_thread(void *(*run)(void *), void *argument)
{
    try {
        return run(argument);
    } catch (...) {
        std::terminate();
    }
}
#endif

int guarded_main(void)
{
    try {
        return program_main();
    } catch (...) {
        std::terminate();
    }
}
