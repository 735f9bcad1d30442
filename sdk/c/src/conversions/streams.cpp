// Fast paths for numbers in char streams with the classic locale. The C++ library looks up several facets for each
// number, and calls some of them for each character. Its definitions are weak, so those here replace them under the
// same mangled names. Other locales, and the less common formats, still go through the facets.
#include <algorithm>
#include <cerrno>
#include <cmath>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <istream>
#include <limits>
#include <ostream>

#include "digits.h"
#include "reader.h"

#define ISTREAM_MEMBER(name) __asm__("_ZNSt3__213basic_istreamIcNS_11char_traitsIcEEE" name)
#define OSTREAM_MEMBER(name) __asm__("_ZNSt3__213basic_ostreamIcNS_11char_traitsIcEEE" name)

namespace {

using std::ios_base;

// Longer numbers and wider fields take a slower path.
constexpr int CAPACITY = 64;

bool is_classic(const ios_base &stream) { return is_classic_locale(stream.__loc_); }

// Runs the body of a formatted input or output function, which returns the bits to add to the stream's state.
template <class Stream, class Body> Stream &formatted(Stream &stream, Body body)
{
    const typename Stream::sentry sentry(stream);
    if (!sentry)
        return stream;
#ifdef __cpp_exceptions
    ios_base::iostate state = ios_base::goodbit;
    try {
        state = body();
    } catch (...) {
        // Unlike setstate, this does not throw an exception of its own.
        stream.__rdstate_ |= ios_base::badbit;
        if (stream.exceptions() & ios_base::badbit)
            throw;
    }
#else
    const ios_base::iostate state = body();
#endif
    if (state != ios_base::goodbit)
        stream.setstate(state);
    return stream;
}

template <class Number> ios_base::iostate put_with_facet(std::ostream &stream, Number value)
{
    const auto &facet = std::use_facet<std::num_put<char>>(stream.getloc());
    const bool has_failed = facet.put(stream, stream, stream.fill(), value).failed();
    return has_failed ? ios_base::badbit | ios_base::failbit : ios_base::goodbit;
}

bool has_fast_output(const std::ostream &stream)
{
    const bool pads_inside = stream.width() > 0 && (stream.flags() & ios_base::adjustfield) == ios_base::internal;
    return stream.width() <= CAPACITY && !pads_inside && is_classic(stream);
}

// Pads the text in place, for which there must be CAPACITY bytes on either side, and writes it.
ios_base::iostate put_padded(std::ostream &stream, char *start, char *end)
{
    if (stream.width() > end - start) {
        const std::streamsize padding = stream.width() - (end - start);
        const bool is_left = (stream.flags() & ios_base::adjustfield) == ios_base::left;
        std::memset(is_left ? end : start - CAPACITY, stream.fill(), CAPACITY);
        is_left ? end += padding : start -= padding;
    }
    stream.width(0);
    std::streambuf &buffer = *stream.rdbuf();
    const std::streamsize length = end - start;
    if (buffer.epptr() - buffer.pptr() < length)
        return buffer.sputn(start, length) == length ? ios_base::goodbit : ios_base::badbit | ios_base::failbit;
    std::memcpy(buffer.pptr(), start, size_t(length));
    buffer.pbump(int(length));
    return ios_base::goodbit;
}

// Returns 0 if the flags name no single base.
unsigned base_of(const ios_base &stream)
{
    const ios_base::fmtflags base = stream.flags() & ios_base::basefield;
    return base == ios_base::dec ? 10 : base == ios_base::hex ? 16 : base == ios_base::oct ? 8 : 0;
}

// `Integer` is one of the types that the facet takes.
template <class Integer> __attribute__((noinline)) std::ostream &put_integer(std::ostream &stream, Integer value)
{
    return formatted(stream, [&] {
        const unsigned base = base_of(stream);
        if (base == 8 || stream.flags() & ios_base::showbase || !has_fast_output(stream))
            return put_with_facet(stream, value);
        char buffer[3 * CAPACITY], *const end = buffer + 2 * CAPACITY, *start = end;
        if (base == 16) {
            const char *const digits = hexadecimal_digits(stream.flags() & ios_base::uppercase);
            for (std::make_unsigned_t<Integer> rest = value; rest != 0 || start == end; rest /= 16)
                *--start = digits[rest % 16];
        } else {
            start = write_decimal(end, value < 0 ? -uint64_t(value) : uint64_t(value));
            if (value < 0 || (std::is_signed_v<Integer> && stream.flags() & ios_base::showpos))
                *--start = value < 0 ? '-' : '+';
        }
        return put_padded(stream, start, end);
    });
}

// A negative short or int is printed in octal and hexadecimal with the bits of its own type.
template <class Integer> long promote(const ios_base &stream, Integer value)
{
    return base_of(stream) == 8 || base_of(stream) == 16 ? long(std::make_unsigned_t<Integer>(value)) : value;
}

__attribute__((noinline)) std::ostream &put_real(std::ostream &stream, double value)
{
    return formatted(stream, [&] {
        const ios_base::fmtflags flags = stream.flags(), style = flags & ios_base::floatfield;
        if (style == ios_base::floatfield || flags & (ios_base::showpos | ios_base::showpoint | ios_base::uppercase) ||
            !has_fast_output(stream))
            return put_with_facet(stream, value);
        const char *const format = style == ios_base::fixed ? "%.*f" : style == ios_base::scientific ? "%.*e" : "%.*g";
        char buffer[3 * CAPACITY], *const start = buffer + CAPACITY;
        const int length = std::snprintf(start, CAPACITY, format, int(stream.precision()), value);
        return length < 0 || length >= CAPACITY ? put_with_facet(stream, value)
                                                : put_padded(stream, start, start + length);
    });
}

template <class Number> ios_base::iostate get_with_facet(std::istream &stream, Number &value)
{
    ios_base::iostate state = ios_base::goodbit;
    std::use_facet<std::num_get<char>>(stream.getloc()).get(stream, {}, stream, state, value);
    return state;
}

// The facet lacks short and int.
template <class Integer> ios_base::iostate get_through_long(std::istream &stream, Integer &value)
{
    long wide = 0;
    const ios_base::iostate state = get_with_facet(stream, wide);
    value = Integer(std::clamp<long>(wide, std::numeric_limits<Integer>::min(), std::numeric_limits<Integer>::max()));
    return value == wide ? state : state | ios_base::failbit;
}

// `max` is the greatest value of the result type. A number that is out of range fails and yields the nearest limit.
__attribute__((noinline)) ios_base::iostate read_integer(std::istream &stream, uint64_t max, bool is_signed,
                                                         uint64_t &result)
{
    Reader reader(stream);
    const bool is_negative = reader.next == '-';
    if (reader.is_at_sign())
        reader.advance();
    const unsigned base = base_of(stream);
    bool has_digits = digit_value(reader.next) < base;
    if (base == 16 && reader.next == '0') {
        reader.advance();
        if ((reader.next | 0x20) == 'x') {
            reader.advance();
            has_digits = digit_value(reader.next) < base;
        }
    }
    uint64_t value = 0;
    bool fits = true;
    for (unsigned digit; (digit = digit_value(reader.next)) < base; reader.advance())
        fits &= append_digit(&value, base, digit);
    const uint64_t limit = max + (is_signed && is_negative);
    fits &= value <= limit;
    result = !fits ? limit : is_negative ? -value : value;
    return reader.state(has_digits && fits);
}

template <class Integer> std::istream &get_integer(std::istream &stream, Integer &value)
{
    return formatted(stream, [&] {
        if (base_of(stream) != 0 && is_classic(stream)) {
            uint64_t result;
            using Limits = std::numeric_limits<Integer>;
            const ios_base::iostate state = read_integer(stream, Limits::max(), Limits::is_signed, result);
            value = Integer(result);
            return state;
        }
        if constexpr (std::is_same_v<Integer, short> || std::is_same_v<Integer, int>)
            return get_through_long(stream, value);
        else
            return get_with_facet(stream, value);
    });
}

// The text of a floating-point number. As in libstdc++, it ends at the first character that cannot continue it. As in
// libc++, it may be hexadecimal.
class RealText {
public:
    __attribute__((noinline)) void read(Reader &reader)
    {
        if (reader.is_at_sign())
            take(reader);
        unsigned base = 10;
        bool has_digits = reader.next == '0', has_point = false;
        if (has_digits) {
            take(reader);
            if ((reader.next | 0x20) == 'x') {
                take(reader);
                base = 16;
            }
        }
        for (; digit_value(reader.next) < base || (reader.next == '.' && !has_point); take(reader))
            (reader.next == '.' ? has_point : has_digits) = true;
        if (has_digits && (reader.next | 0x20) == (base == 16 ? 'p' : 'e')) {
            take(reader);
            if (reader.is_at_sign())
                take(reader);
            while (is_digit(reader.next))
                take(reader);
        }
    }

    const char *finish()
    {
        latest[length] = '\0';
        return earlier.empty() ? latest : earlier.append(latest).c_str();
    }

private:
    void take(Reader &reader)
    {
        latest[length++] = char(reader.next);
        if (length == CAPACITY) {
            earlier.append(latest, length);
            length = 0;
        }
        reader.advance();
    }

    std::string earlier;
    char latest[CAPACITY];
    size_t length = 0;
};

// As in libstdc++, an overflow fails and yields the greatest finite number, whereas an underflow succeeds.
template <class Real> std::istream &get_real(std::istream &stream, Real &value, Real (*convert)(const char *, char **))
{
    return formatted(stream, [&] {
        if (!is_classic(stream))
            return get_with_facet(stream, value);
        Reader reader(stream);
        RealText text;
        text.read(reader);
        const char *const start = text.finish();
        char *end;
        const int saved_errno = errno;
        const Real result = convert(start, &end);
        errno = saved_errno;
        const bool is_number = end != start && *end == '\0';
        value = !is_number ? 0 : std::isinf(result) ? std::copysign(std::numeric_limits<Real>::max(), result) : result;
        return reader.state(is_number && !std::isinf(result));
    });
}

void skip_spaces(std::istream &stream)
{
    Reader reader(stream);
    if (is_classic(stream)) {
        while (is_space(reader.next))
            reader.advance();
    } else {
        const auto &types = std::use_facet<std::ctype<char>>(stream.getloc());
        while (reader.next != EOF && types.is(std::ctype_base::space, char(reader.next)))
            reader.advance();
    }
    if (reader.next == EOF)
        stream.setstate(ios_base::failbit | ios_base::eofbit);
}

} // namespace

namespace faasm {

// The constructor of a sentry, with which every input function starts. In this ABI, constructors return their object.
std::istream::sentry *prepare(std::istream::sentry *sentry, std::istream &stream, bool keeps_spaces)
    ISTREAM_MEMBER("6sentryC1ERS3_b");

std::istream::sentry *prepare(std::istream::sentry *sentry, std::istream &stream, bool keeps_spaces)
{
    if (!stream.good()) {
        stream.setstate(ios_base::failbit);
    } else {
        if (stream.tie() != nullptr)
            stream.tie()->flush();
        if (!keeps_spaces && stream.flags() & ios_base::skipws)
            skip_spaces(stream);
    }
    sentry->__ok_ = stream.good();
    return sentry;
}

// Defines operator<< and operator>> for a type, whose letter in mangled names is `code`.
#define OPERATORS(Type, code, output, input)                                                      \
    std::ostream &put(std::ostream &stream, Type value) OSTREAM_MEMBER("lsE" code);               \
    std::istream &get(std::istream &stream, Type &value) ISTREAM_MEMBER("rsER" code);             \
    std::ostream &put(std::ostream &stream, Type value) { return output; }                        \
    std::istream &get(std::istream &stream, Type &value) { return input; }
#define INTEGER_OPERATORS(Type, code, promoted)                                                   \
    OPERATORS(Type, code, put_integer(stream, promoted), get_integer(stream, value))

INTEGER_OPERATORS(short, "s", promote(stream, value))
INTEGER_OPERATORS(int, "i", promote(stream, value))
INTEGER_OPERATORS(long, "l", value)
INTEGER_OPERATORS(long long, "x", value)
INTEGER_OPERATORS(unsigned short, "t", static_cast<unsigned long>(value))
INTEGER_OPERATORS(unsigned, "j", static_cast<unsigned long>(value))
INTEGER_OPERATORS(unsigned long, "m", value)
INTEGER_OPERATORS(unsigned long long, "y", value)
OPERATORS(float, "f", put_real(stream, value), get_real(stream, value, strtof))
OPERATORS(double, "d", put_real(stream, value), get_real(stream, value, strtod))

} // namespace faasm
