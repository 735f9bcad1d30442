// Reads a C++ stream buffer with one character of lookahead, directly from memory where possible.
#ifndef FAASM_CONVERSIONS_READER_H
#define FAASM_CONVERSIONS_READER_H

#include <cstdio>
#include <istream>

#include "stream.h"

// The virtual table of the class of cin's buffer, which is private to the C++ library.
extern const void *const stdin_buffer_table[] __asm__("_ZTVNSt3__210__stdinbufIcEE") __attribute__((weak));

namespace {

inline bool is_classic_locale(const void *implementation)
{
    static const void *const classic = std::locale::classic().__locale_;
    return implementation == classic;
}

class Reader {
public:
    explicit Reader(std::istream &stream) : buffer(*stream.rdbuf()) { open_window(buffer.sgetc()); }
    ~Reader() { close_window(); }

    void advance()
    {
        if (end - position > 1)
            next = static_cast<unsigned char>(*++position);
        else
            advance_slowly();
    }

    bool is_at_sign() const { return next == '-' || next == '+'; }

    // The bits to add to the state of the stream.
    std::ios_base::iostate state(bool is_valid) const
    {
        const std::ios_base::iostate at_end = next == EOF ? std::ios_base::eofbit : std::ios_base::goodbit;
        return is_valid ? at_end : at_end | std::ios_base::failbit;
    }

    // The character that has not been consumed yet, or EOF.
    int next;

private:
    static Stream &standard_input() { return *reinterpret_cast<Stream *>(stdin); }

    // cin's buffer has no get area: it calls getc for each character, and ungetc after looking at it.
    bool forwards_to_stdin() const
    {
#ifdef _REENTRANT
        // Other threads may use stdin at the same time.
        return false;
#else
        // An object points to the third entry of its table.
        const auto table = *reinterpret_cast<const void *const *const *>(&buffer);
        return table - 2 == stdin_buffer_table && is_classic_locale(buffer.__loc_.__locale_);
#endif
    }

    void open_window(int character)
    {
        next = character;
        start = position = buffer.gptr();
        end = buffer.egptr();
    }

    void close_window()
    {
        if (!is_in_stdin) {
            buffer.__ninp_ += position - start;
        } else if (position != start) {
            // The last character passes through the buffer, which remembers it for `unget`.
            standard_input().read_position += position - start - 1;
            buffer.sbumpc();
        }
        start = position;
        is_in_stdin = false;
    }

    __attribute__((noinline)) void advance_slowly()
    {
        close_window();
        open_window(buffer.snextc());
        // Only now is it certain that the next character is stdin's, and not one that was put back into the buffer.
        if (next != EOF && forwards_to_stdin()) {
            is_in_stdin = true;
            start = position = reinterpret_cast<const char *>(standard_input().read_position);
            end = reinterpret_cast<const char *>(standard_input().read_end);
        }
    }

    std::streambuf &buffer;
    // The characters in memory. Those before `position` have been read, but the buffer does not know that yet.
    const char *start, *position, *end;
    bool is_in_stdin = false;
};

} // namespace

#endif
