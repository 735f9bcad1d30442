// Static objects, streams, exceptions and the SDK's generator, across a snapshot.
#include <faasm.h>
#include <faasm/random.h>

#include <iostream>
#include <map>
#include <stdexcept>
#include <string>

namespace {

struct Table {
    std::map<std::string, int> numbers{{"one", 1}};
    std::exception_ptr saved;
    std::mt19937 &engine = faasm::randomEngine();

    Table()
    {
        try {
            throw std::runtime_error("saved");
        } catch (...) {
            saved = std::current_exception();
        }
        std::string word;
        if (faasm_is_taking_snapshot())
            std::cin >> word;
    }

    ~Table() { std::cout << " destructor"; }
} table;

}

int main()
{
    std::string word;
    std::cin >> word;
    if (word == "uncaught")
        throw std::logic_error("nobody catches this");
    if (word == "random") {
        std::cout << table.engine() << table.engine();
        return 0;
    }
    try {
        std::cout << table.numbers.at(word)++;
        std::rethrow_exception(table.saved);
    } catch (const std::out_of_range &) {
        std::cout << "unknown";
    } catch (const std::runtime_error &error) {
        std::cout << ' ' << error.what();
    }
}
