// An array backed by a state value.
#ifndef FAASM_FAASM_ARRAY_H
#define FAASM_FAASM_ARRAY_H

#include <faasm.h>
#include "faasm/core.h"
#include "faasm/state.h"

#ifdef __cplusplus

#include <string>
#include <vector>

namespace faasm {

// Reading an element through [] counts as writing it: push sends the elements that were touched.
template<typename T>
class AsyncArray
{
  public:
    AsyncArray(const char* key, size_t nElems)
      : key(key)
      , bytes(static_cast<long>(nElems * sizeof(T)))
      , touched(nElems)
    {}

    void zero() { zeroState(key.c_str(), static_cast<size_t>(bytes)); }

    T& operator[](int idx)
    {
        flag(static_cast<size_t>(idx), 1);
        touched[static_cast<size_t>(idx)] = true;
        return data()[idx];
    }

    // Fetches the value unless there is a local replica.
    void pullLazy() { data(); }

    // Fetches the value. Unpushed writes on this node are preserved, including those of other functions.
    void pull()
    {
        if (pull_state_unflagged(key.c_str()) != 0) {
            // The value does not exist yet; any other error aborts the call.
            faasmPullState(key.c_str(), bytes);
        }
        elements = nullptr;
        data();
    }

    // Flags the elements again, because another call may have pushed them before they were written.
    void push()
    {
        for (size_t at = 0; at < touched.size(); ++at) {
            const size_t first = at;
            while (at < touched.size() && touched[at]) {
                touched[at++] = false;
            }
            if (at > first) {
                flag(first, at - first);
            }
        }
        faasmPushStatePartial(key.c_str());
    }

    T* data()
    {
        if (elements == nullptr) {
            elements = reinterpret_cast<T*>(faasmReadStatePtr(key.c_str(), bytes));
        }
        return elements;
    }

  private:
    void flag(size_t first, size_t count)
    {
        const long offset = static_cast<long>(first * sizeof(T));
        faasmFlagStateOffsetDirty(key.c_str(), bytes, offset, static_cast<long>(count * sizeof(T)));
    }

    std::string key;
    long bytes;
    std::vector<bool> touched;
    T* elements = nullptr;
};

} // namespace faasm

#endif

#endif
