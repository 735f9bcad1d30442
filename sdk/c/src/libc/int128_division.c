// Division of 128-bit integers. The compiler's runtime library takes one step per bit if the divisor is large.
#include "wide.h"

typedef struct {
    uint128 quotient, remainder;
} Division;

INLINE Division divide(uint128 dividend, uint128 divisor)
{
    uint64_t high = high_word(dividend);
    const uint64_t low = (uint64_t)dividend, word = (uint64_t)divisor;
    if (high_word(divisor) != 0) {
        const int shift = __builtin_clzll(high_word(divisor));
        uint128 remainder = from_words(funnel_shift(0, high, shift), funnel_shift(high, low, shift));
        const uint64_t quotient = divide_by_two_words(&remainder, low << shift, shift_left(divisor, shift));
        return (Division){quotient, shift_right(remainder, shift)};
    }
    // A divisor of 0 traps in one of the next two divisions.
    if (high == 0)
        return (Division){low / word, low % word};
    uint64_t quotient_high = 0;
    if (high >= word) {
        quotient_high = high / word;
        high -= quotient_high * word;
    }
    const int shift = __builtin_clzll(word);
    uint64_t remainder = funnel_shift(high, low, shift);
    const uint64_t quotient_low = divide_word(&remainder, low << shift, word << shift);
    return (Division){from_words(quotient_high, quotient_low), remainder >> shift};
}

INLINE uint128 negated_if(int condition, uint128 value)
{
    const uint128 mask = -(uint128)condition;
    return (value ^ mask) - mask;
}

INLINE uint128 magnitude(__int128 value) { return negated_if(value < 0, value); }

REPLACEMENT uint128 __udivti3(uint128 dividend, uint128 divisor) { return divide(dividend, divisor).quotient; }

REPLACEMENT uint128 __umodti3(uint128 dividend, uint128 divisor) { return divide(dividend, divisor).remainder; }

REPLACEMENT __int128 __divti3(__int128 dividend, __int128 divisor)
{
    return negated_if((dividend ^ divisor) < 0, divide(magnitude(dividend), magnitude(divisor)).quotient);
}

REPLACEMENT __int128 __modti3(__int128 dividend, __int128 divisor)
{
    return negated_if(dividend < 0, divide(magnitude(dividend), magnitude(divisor)).remainder);
}
