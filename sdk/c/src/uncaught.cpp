// An exception that nobody catches ends the program, and is named on stderr. WebAssembly has no place
// for that but around main, and around a thread.
#include <cxxabi.h>
#include <exception>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <typeinfo>

extern "C" {
#include "stack_imports.h"
#include "upgrade.h"
}

namespace {

// A catch runs after the stack is gone, so the stack must be recorded at each throw. That is slow, and therefore optional.
const char RECORDS_THROWS[] = "FAASM_THROW_STACKS";
constexpr uint32_t MAX_THROW_FRAMES = 32;

thread_local uint64_t throw_frames[MAX_THROW_FRAMES];
thread_local int32_t throw_depth;

void print_last_throw()
{
    if (throw_depth == 0 && cluster_protocol() == PROTOCOL_0_4) {
        fputs("faasm: the stack of a throw requires `faasm upgrade finalize`\n", stderr);
        return;
    }
    if (throw_depth == 0) {
        fprintf(stderr, "faasm: to see where it was thrown, set %s=1 in the program's environment\n", RECORDS_THROWS);
        return;
    }
    fputs("faasm: stack of the last throw, innermost first:\n", stderr);
    int number = 0;
    // The first frame is that of the wrapper.
    for (int32_t index = 1; index < throw_depth; index++) {
        char text[4096];
        const int32_t length = host_frame_describe(throw_frames[index], text, sizeof text - 1);
        text[length] = '\0';
        char *rest = nullptr;
        for (char *line = strtok_r(text, "\n", &rest); line != nullptr; line = strtok_r(nullptr, "\n", &rest))
            fprintf(stderr, "  #%d %s\n", number++, line);
    }
}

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
    print_last_throw();
    abort();
}

// Before the program's own constructors, which may set another.
__attribute__((constructor(101))) void handle() { std::set_terminate(end); }

}

extern "C" [[noreturn]] void __real___cxa_throw(void *object, std::type_info *type, void *(*destroy)(void *));

// A program may have its own wrapper.
extern "C" __attribute__((weak)) void __wrap___cxa_throw(void *object, std::type_info *type, void *(*destroy)(void *))
{
    if (getenv(RECORDS_THROWS) != nullptr && cluster_protocol() != PROTOCOL_0_4)
        throw_depth = host_stack_capture(__faasm_address(throw_frames), MAX_THROW_FRAMES);
    __real___cxa_throw(object, type, destroy);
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
