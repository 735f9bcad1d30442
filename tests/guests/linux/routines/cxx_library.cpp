// The C++ library in a program that has neither threads nor exceptions.
// cc: -std=c++20
#include <cerrno>
#include <cstdio>
#include <memory>
#include <semaphore>
#include <string>

int main()
{
    std::binary_semaphore semaphore(0);
    std::printf("acquired: %d\n", semaphore.try_acquire_for(std::chrono::milliseconds(20)));
    errno = EDOM;
    const long number = std::stol("1234");
    std::printf("errno is preserved: %d\n", errno == EDOM);

    auto text = std::make_shared<std::string>("a string that is too long for the object: ");
    const std::weak_ptr<std::string> observer = text;
    *std::shared_ptr(text) += std::to_string(number);
    std::printf("%s, %ld owner\n", text->c_str(), text.use_count());
    text.reset();
    std::printf("expired: %d\n", observer.expired());
}
