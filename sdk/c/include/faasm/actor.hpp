// Handles for actors in C++17. faasm/actor.h has the macros that define an actor, and the errors.
//
//     const faasm::ActorRef counter("counter", "eu");
//     const faasm::Reply reply = counter.call("5");
//     if (reply.wait() == 0)
//         std::cout << *reply.output();
#ifndef FAASM_ACTOR_HPP
#define FAASM_ACTOR_HPP

#include <cstdlib>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>

#include "actor.h"

inline int actor_reply(const faasm_message *message, std::string_view reply)
{
    return actor_reply(message, reply.data(), reply.size());
}

namespace faasm {

// The pending reply to a message. Destroying it releases the call_id, and does not cancel.
class [[nodiscard]] Reply {
public:
    // Takes what actor_call or chain_call has just returned, which may be an error.
    explicit Reply(int call_id) : id_(call_id), send_error_(call_id < 0 ? describe(-1) : "") {}

    Reply(Reply &&other) noexcept { *this = std::move(other); }

    Reply &operator=(Reply &&other) noexcept
    {
        std::swap(id_, other.id_);
        std::swap(send_error_, other.send_error_);
        return *this;
    }

    ~Reply()
    {
        if (id_ >= 0)
            call_release(id_);
    }

    // For await_any and cancel_call.
    int call_id() const { return id_; }

    // Waits, without a limit if `ms` is negative. Returns the result, 0 to 255, or a FAASM_E* error.
    int wait(int64_t ms = -1) const { return id_ < 0 ? id_ : await_call_timeout(id_, ms); }

    // Waits, and returns the reply's bytes whatever its result, or nothing after an error.
    std::optional<std::string> output() const
    {
        size_t len = 0;
        const Buffer bytes(id_ < 0 ? nullptr : reinterpret_cast<char *>(get_call_output(id_, &len)), std::free);
        return bytes ? std::make_optional<std::string>(bytes.get(), len) : std::nullopt;
    }

    // Describes the error, if there is one.
    std::string error() const { return id_ < 0 ? send_error_ : describe(id_); }

private:
    using Buffer = std::unique_ptr<char, void (*)(void *)>;

    static std::string describe(int call_id)
    {
        const Buffer text(call_error(call_id), std::free);
        return text ? text.get() : "";
    }

    int id_ = FAASM_EINVAL;
    std::string send_error_;
};

// The name of an actor, which need not exist yet. An empty `function` is the calling function.
class ActorRef {
public:
    ActorRef(std::string function, std::string key) : function_(std::move(function)), key_(std::move(key)) {}

    Reply call(std::string_view data = {}, const faasm_message_options &options = {}) const
    {
        return Reply(__faasm_send(__faasm_actor_call, target(), data.data(), data.size(), &options));
    }

    // Like actor_post.
    [[nodiscard]] int post(std::string_view data = {}) const
    {
        return __faasm_send(__faasm_actor_post, target(), data.data(), data.size(), nullptr);
    }

    // Like actor_delete.
    [[nodiscard]] int erase() const
    {
        const __faasm_actor_target actor = target();
        return __faasm_actor_delete(&actor);
    }

private:
    // With the strings' own lengths, a NUL is an error instead of the name of another actor.
    __faasm_actor_target target() const
    {
        __faasm_actor_target actor = __faasm_target(function_.c_str(), key_.c_str());
        actor.function_len = __faasm_length(function_.size());
        actor.key_len = __faasm_length(key_.size());
        return actor;
    }

    std::string function_, key_;
};

}

#endif
