// Reference counts become atomic when the program starts its first thread.
// cc: -pthread
#include <cstdio>
#include <memory>
#include <pthread.h>

static const auto shared = std::make_shared<int>(1), earlier = shared;

static void *copy_often(void *)
{
    std::shared_ptr<int> copies[7];
    for (int round = 0; round < 3000000; round++)
        copies[round % 7] = round % 2 ? shared : nullptr;
    return nullptr;
}

int main()
{
    pthread_t other;
    if (pthread_create(&other, nullptr, copy_often, nullptr) != 0)
        return 1;
    copy_often(nullptr);
    pthread_join(other, nullptr);
    std::printf("%ld owners\n", shared.use_count());
}
