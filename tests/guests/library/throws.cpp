// Has the C++ library throw what it can, and catches it. Names what was not thrown; the result is how much.
// Built with FAASM_CC_THREADS=no, to check what happens when threads cannot be created.
#include <any>
#include <bitset>
#include <cstdio>
#include <filesystem>
#include <fstream>
#include <functional>
#include <future>
#include <map>
#include <memory>
#include <optional>
#include <regex>
#include <sstream>
#include <stdexcept>
#include <string>
#include <system_error>
#include <thread>
#include <variant>
#include <vector>

static int wrong;

template <typename Type, typename Call> static void expect(const char *what, Call call)
{
    try {
        call();
    } catch (const Type &) {
        return;
    } catch (...) {
    }
    printf("%s: something else\n", what);
    wrong += 1;
}

static volatile int sink;

static void streams_and_files()
{
    expect<std::ios_base::failure>("open", [] {
        std::ifstream in;
        in.exceptions(std::ios::failbit | std::ios::badbit);
        in.open("/missing");
    });
    expect<std::ios_base::failure>("a number", [] {
        std::istringstream in("many");
        in.exceptions(std::ios::failbit);
        int number;
        in >> number;
    });
    expect<std::filesystem::filesystem_error>("file_size",
                                              [] { sink = (int)std::filesystem::file_size("/missing"); });
    expect<std::filesystem::filesystem_error>("directory_iterator", [] {
        for (const auto &entry : std::filesystem::directory_iterator("/missing"))
            sink = entry.is_directory();
    });
}

static void memory_and_ranges()
{
    expect<std::length_error>("string::reserve", [] { std::string().reserve(std::string().max_size() + 1); });
    expect<std::length_error>("vector::reserve", [] { std::vector<int>().reserve(~size_t{0}); });
    expect<std::bad_alloc>("new", [] { ::operator delete(::operator new(4290000000)); });
    expect<std::out_of_range>("string::at", [] { sink = std::string("a").at(3); });
    expect<std::out_of_range>("substr", [] { sink = (int)std::string("a").substr(3).size(); });
    expect<std::out_of_range>("map::at", [] { sink = std::map<int, int>().at(3); });
    expect<std::out_of_range>("stoi", [] { sink = std::stoi("99999999999"); });
    expect<std::invalid_argument>("stod", [] { sink = (int)std::stod("many"); });
    expect<std::invalid_argument>("bitset", [] { sink = (int)std::bitset<4>("012").count(); });
    expect<std::overflow_error>("to_ulong", [] { sink = (int)std::bitset<99>().flip().to_ulong(); });
}

static void values_and_calls()
{
    expect<std::bad_function_call>("function", [] { std::function<void()>()(); });
    expect<std::bad_any_cast>("any", [] { sink = std::any_cast<int>(std::any(1.5)); });
    expect<std::bad_variant_access>("variant", [] { sink = std::get<0>(std::variant<int, char>('a')); });
    expect<std::bad_optional_access>("optional", [] { sink = std::optional<int>().value(); });
    expect<std::bad_weak_ptr>("weak_ptr", [] { std::shared_ptr<int> taken{std::weak_ptr<int>()}; });
    expect<std::regex_error>("regex", [] { std::regex unfinished("("); });
    expect<std::system_error>("thread", [] { std::thread([] {}).join(); });
    expect<std::system_error>("unlock", [] { std::unique_lock<std::mutex>().unlock(); });
    expect<std::future_error>("promise", [] {
        std::promise<int> promise;
        promise.set_value(1);
        promise.set_value(2);
    });
    expect<std::logic_error>("async",
                             [] { std::async([] { throw std::logic_error("later"); }).get(); });
}

int main()
{
    streams_and_files();
    memory_and_ranges();
    values_and_calls();
    return wrong;
}
