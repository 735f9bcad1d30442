// Arithmetic on unevaluated sums of two long doubles, which have about 226 bits (Dekker, 1971).
typedef struct {
    long double high, low;
} Wide;

static Wide wide(long double x) { return (Wide){x, 0}; }

static Wide exact_sum(long double a, long double b)
{
    const long double sum = a + b, part = sum - a;
    return (Wide){sum, (a - (sum - part)) + (b - part)};
}

static Wide split(long double x)
{
    const long double scaled = x * (0x1p57L + 1), head = scaled - (scaled - x);
    return (Wide){head, x - head};
}

static Wide add(Wide a, Wide b)
{
    const Wide sum = exact_sum(a.high, b.high);
    return exact_sum(sum.high, sum.low + a.low + b.low);
}

static Wide subtract(Wide a, Wide b) { return add(a, (Wide){-b.high, -b.low}); }

static Wide multiply(Wide a, Wide b)
{
    const Wide x = split(a.high), y = split(b.high);
    const long double product = a.high * b.high;
    const long double error = x.high * y.high - product + x.high * y.low + x.low * y.high + x.low * y.low;
    return exact_sum(product, error + (a.high * b.low + a.low * b.high));
}

static Wide divide(Wide a, Wide b)
{
    const long double estimate = a.high / b.high;
    return exact_sum(estimate, subtract(a, multiply(b, wide(estimate))).high / b.high);
}
