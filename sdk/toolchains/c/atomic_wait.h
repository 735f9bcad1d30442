// How the C++ library's atomic.cpp waits for a word to change, and wakes those that do.
template <std::size_t Size, class Timeout>
static void __platform_wait_on_address(void const *address, void const *value, Timeout nanoseconds)
{
    static_assert(Size == sizeof(long long));
    long long expected, timeout = -1;
    std::memcpy(&expected, value, Size);
    if constexpr (!is_same_v<Timeout, NoTimeout>)
        timeout = nanoseconds > LLONG_MAX ? LLONG_MAX : static_cast<long long>(nanoseconds);
    __builtin_wasm_memory_atomic_wait64(static_cast<long long *>(const_cast<void *>(address)), expected, timeout);
}

template <std::size_t Size> static void __platform_wake_by_address(void const *address, bool only_one)
{
    __builtin_wasm_memory_atomic_notify(static_cast<int *>(const_cast<void *>(address)), only_one ? 1 : INT_MAX);
}
