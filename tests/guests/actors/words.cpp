// An actor without a main or hooks, which counts words in a map. It replies with the count of the word in its message.
// For "throw" it throws, and for "handles" it exercises the C++ handles and replies "ok".
#include <faasm/actor.hpp>

#include <cassert>
#include <map>
#include <stdexcept>

static std::map<std::string, int> counts{{"constructed", 10}};

static void check_handles()
{
    const faasm::ActorRef other("", "other");
    int id;
    {
        faasm::Reply first = other.call("a"), second = other.call("a");
        assert(second.wait() == 0 && second.output() == "2" && second.error().empty());
        const faasm::Reply moved = std::move(first);
        assert(moved.output() == "1");
        id = moved.call_id();
    }
    assert(await_call(id) == FAASM_EINVAL);
    assert(other.erase() == 1 && other.erase() == 0);
    assert(other.post("posted") == 0);

    const faasm::Reply invalid = faasm::ActorRef("", std::string("a\0b", 3)).call();
    assert(invalid.wait() == FAASM_EINVAL && !invalid.output() && !invalid.error().empty());
}

FAASM_ACTOR(message)
{
    const std::string word(message->data, message->len);
    if (word == "handles") {
        check_handles();
        return actor_reply(message, "ok");
    }
    if (word == "throw") {
        counts.clear();
        throw std::runtime_error("thrown by the handler");
    }
    return actor_reply(message, std::to_string(++counts[word]));
}
