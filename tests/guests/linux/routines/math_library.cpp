// What the sweep in tests/guests/math does not cover: std::complex, errno in optimized code, and exact results.
#include <cerrno>
#include <cfloat>
#include <cmath>
#include <complex>
#include <cstdio>

template <class T> static void print_functions(T x, T y, int digits)
{
    const std::complex<T> z(x, y);
    for (const auto w : {acos(z), acosh(z), asin(z), asinh(z), atan(z), atanh(z), cos(z), cosh(z), exp(z), log(z),
                         sin(z), sinh(z), sqrt(z), tan(z), tanh(z)})
        std::printf("%.*Lg %.*Lg\n", digits, (long double)w.real(), digits, (long double)w.imag());
}

#define PRINT_ERROR(call)                                                                                              \
    errno = 0;                                                                                                         \
    result = call;                                                                                                     \
    std::printf(#call ": %d %d\n", errno == EDOM, errno == ERANGE)

int main()
{
    static volatile double points[][2] = {{-4, 0}, {1e-20, 1e-20}, {1000, 1}}, one = 1, result;
    for (const auto &point : points) {
        print_functions<float>(point[0], point[1], 3);
        print_functions<double>(point[0], point[1], 11);
        print_functions<long double>(point[0], point[1], 15);
    }
    const std::complex<double> i(0, one);
    std::printf("%d %d %d\n", pow(i, 2) == -1.0, pow(i + i, -3) == i / 8.0, pow(i - i, 0) == 1.0);
    std::printf("%.6f\n", pow(i, 0.5).real());

    PRINT_ERROR(std::sqrt(-one));
    PRINT_ERROR(std::log((float)one - 1));
    PRINT_ERROR(std::pow(10 * one, 400));
    PRINT_ERROR(std::fmod(one, one - 1));
    PRINT_ERROR(std::exp(one));
    std::printf("%d\n", math_errhandling & MATH_ERRNO);

    std::printf("%.17Lg %.1Lf\n", expl(1000 * one), powl(3 * one, 39));
    // glibc computes log10l with an x87 instruction, which is off by one ulp on AMD's processors.
    const long double tolerance = LDBL_MANT_DIG == 64 ? 2 * LDBL_EPSILON : 0;
    std::printf("%d %d %d\n", tgammal(5 * one) == 24, fabsl(log10l(1000 * one) - 3) <= tolerance,
                log2l(1024 * one) == 10);
    // Rounding to a double first would produce a tie between two subnormal numbers.
    std::printf("%a\n", fmaf(0x1.000002p-75f * (float)one, 0x1.fffffcp-76f, 0x1.000004p-127f));
}
