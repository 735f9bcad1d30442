// The special functions of C++17: polynomials, integrals and the Riemann zeta function. Bessel functions are in
// bessel.c. include/posix/cmath names them as C++ does.
#include <float.h>
#include <math.h>

#define PI 3.14159265358979323846
#define EULER 0.57721566490153286061

long double faasm_widen_special(double x) { return x; }

double faasm_beta(double x, double y)
{
    if (fabs(x) + fabs(y) < 100)
        return x < y ? tgamma(x) / tgamma(x + y) * tgamma(y) : tgamma(y) / tgamma(x + y) * tgamma(x);
    return exp(lgamma(x) + lgamma(y) - lgamma(x + y));
}

double faasm_assoc_laguerre(unsigned n, unsigned m, double x)
{
    double before = 0, value = 1;
    for (unsigned k = 0; k < n; k++) {
        double next = ((2.0 * k + 1 + m - x) * value - (k + (double)m) * before) / (k + 1.0);
        before = value;
        value = next;
    }
    return value;
}

double faasm_laguerre(unsigned n, double x) { return faasm_assoc_laguerre(n, 0, x); }

double faasm_hermite(unsigned n, double x)
{
    double before = 0, value = 1;
    for (unsigned k = 0; k < n; k++) {
        double next = 2 * (x * value - k * before);
        before = value;
        value = next;
    }
    return value;
}

// Without the sign (-1)^m, as C++ has it.
double faasm_assoc_legendre(unsigned l, unsigned m, double x)
{
    if (!(fabs(x) <= 1))
        return NAN;
    if (m > l)
        return 0;
    double before = 0, value = 1, root = sqrt((1 - x) * (1 + x));
    for (unsigned k = 1; k <= m; k++)
        value *= (2.0 * k - 1) * root;
    for (unsigned k = m; k < l; k++) {
        double next = ((2.0 * k + 1) * x * value - (k + (double)m) * before) / (k - m + 1.0);
        before = value;
        value = next;
    }
    return value;
}

double faasm_legendre(unsigned l, double x) { return faasm_assoc_legendre(l, 0, x); }

// Normalised at every step, since the plain functions overflow for large m.
double faasm_sph_legendre(unsigned l, unsigned m, double theta)
{
    if (m > l)
        return 0;
    double before = 0, value = sqrt(0.25 / PI), x = cos(theta), sine = fabs(sin(theta));
    for (unsigned k = 1; k <= m; k++)
        value *= -sqrt((2.0 * k + 1) / (2.0 * k)) * sine;
    for (double k = m + 1.0, square = (double)m * m; k <= l; k++) {
        double below = ((k - 1) * (k - 1) - square) / (4 * (k - 1) * (k - 1) - 1);
        double next = sqrt((4 * k * k - 1) / (k * k - square)) * (x * value - sqrt(below) * before);
        before = value;
        value = next;
    }
    return value;
}

// The integral of exp(-t)/t from x on, for x > 0.
static double exponential_integral(double x)
{
    if (x <= 1) {
        double sum = -EULER - log(x), term = -1;
        for (int k = 1; fabs(term) > DBL_EPSILON * 1e-3 && k < 100; k++) {
            term *= -x / k;
            sum += term / k;
        }
        return sum;
    }
    // A continued fraction, from its end.
    double tail = 0;
    for (int k = 20 + (int)(160 / x); k > 0; k--)
        tail = k / (1 + k / (x + tail));
    return exp(-x) / (x + tail);
}

double faasm_expint(double x)
{
    if (x == 0)
        return -HUGE_VAL;
    if (x < 0)
        return -exponential_integral(-x);
    double sum = 0, term = 1;
    if (x < 40) {
        for (int k = 1; k < 200; k++) {
            term *= x / k;
            sum += term / k;
        }
        return EULER + log(x) + sum;
    }
    for (int k = 1; term > DBL_EPSILON && k < x; k++) {
        sum += term;
        term *= k / x;
    }
    return exp(x) / x * (sum + term);
}

// An alternating series whose terms are weighted so that 24 of them are enough, after P. Borwein.
double faasm_riemann_zeta(double s)
{
    enum { TERMS = 24 };
    if (s == 1)
        return HUGE_VAL;
    if (s < 0)
        return fmod(s, 2) == 0 ? 0
                               : 2 * pow(2 * PI, s - 1) * sin(PI / 2 * fmod(s, 4)) * tgamma(1 - s) *
                                     faasm_riemann_zeta(1 - s);
    double weights[TERMS + 1], weight = 0, term = 1, sum = 0;
    for (int k = 0; k <= TERMS; k++) {
        weights[k] = weight += term;
        term *= 4.0 * (TERMS + k) * (TERMS - k) / ((2.0 * k + 1) * (2.0 * k + 2));
    }
    for (int k = TERMS - 1; k >= 0; k--)
        sum += (k % 2 == 0 ? 1 : -1) * (1 - weights[k] / weight) * pow(k + 1, -s);
    return sum / -expm1((1 - s) * log(2));
}

// Carlson's symmetric integrals: each step brings the arguments nearer to each other, until a few terms of a
// series are enough.
#define NEAR 0.0015

static double carlson_c(double x, double y)
{
    for (;;) {
        double mean = (x + 2 * y) / 3, s = (y - mean) / mean;
        if (!(fabs(s) > NEAR))
            return (1 + s * s * (0.3 + s * (1.0 / 7 + s * (0.375 + s * 9 / 22)))) / sqrt(mean);
        double shift = 2 * sqrt(x * y) + y;
        x = (x + shift) / 4;
        y = (y + shift) / 4;
    }
}

static double carlson_f(double x, double y, double z)
{
    for (;;) {
        double mean = (x + y + z) / 3;
        double a = 1 - x / mean, b = 1 - y / mean, c = 1 - z / mean;
        if (!(fmax(fabs(a), fmax(fabs(b), fabs(c))) > NEAR)) {
            double e2 = a * b - c * c, e3 = a * b * c;
            return (1 + e2 * (e2 / 24 - 0.1 - e3 * 3 / 44) + e3 / 14) / sqrt(mean);
        }
        double shift = sqrt(x * y) + sqrt(x * z) + sqrt(y * z);
        x = (x + shift) / 4;
        y = (y + shift) / 4;
        z = (z + shift) / 4;
    }
}

static double carlson_j(double x, double y, double z, double p)
{
    double sum = 0, scale = 1;
    for (;;) {
        double mean = (x + y + z + 2 * p) / 5;
        double a = 1 - x / mean, b = 1 - y / mean, c = 1 - z / mean, d = 1 - p / mean;
        if (!(fmax(fmax(fabs(a), fabs(b)), fmax(fabs(c), fabs(d))) > NEAR)) {
            double e2 = a * b + a * c + b * c - 3 * d * d, abc = a * b * c;
            double e3 = abc + 2 * e2 * d + 4 * d * d * d;
            double e4 = (2 * abc + e2 * d + 3 * d * d * d) * d, e5 = abc * d * d;
            double series = 1 - e2 * 3 / 14 + e3 / 6 + e2 * e2 * 9 / 88 - e4 * 3 / 22 - e2 * e3 * 9 / 52 +
                            e5 * 3 / 26;
            return 3 * sum + scale * series / (mean * sqrt(mean));
        }
        double rx = sqrt(x), ry = sqrt(y), rz = sqrt(z), shift = rx * ry + rx * rz + ry * rz;
        double alpha = p * (rx + ry + rz) + rx * ry * rz, beta = p + shift;
        sum += scale * carlson_c(alpha * alpha, p * beta * beta);
        scale /= 4;
        x = (x + shift) / 4;
        y = (y + shift) / 4;
        z = (z + shift) / 4;
        p = (p + shift) / 4;
    }
}

double faasm_comp_ellint_1(double k) { return fabs(k) <= 1 ? carlson_f(0, 1 - k * k, 1) : NAN; }

double faasm_comp_ellint_2(double k)
{
    if (!(fabs(k) < 1))
        return fabs(k) == 1 ? 1 : NAN;
    return carlson_f(0, 1 - k * k, 1) - k * k / 3 * carlson_j(0, 1 - k * k, 1, 1);
}

double faasm_comp_ellint_3(double k, double nu)
{
    if (!(fabs(k) < 1) || nu >= 1)
        return nu == 1 ? HUGE_VAL : NAN;
    return carlson_f(0, 1 - k * k, 1) + nu / 3 * carlson_j(0, 1 - k * k, 1, 1 - nu);
}

// Of an angle beyond a quarter of a turn: whole halves, and the rest.
static double incomplete(double k, double nu, double phi, int kind)
{
    if (!(fabs(k) <= 1))
        return NAN;
    double halves = floor(phi / PI + 0.5), rest = phi - halves * PI;
    double sine = sin(rest), square = sine * sine, cosine = cos(rest), x = cosine * cosine;
    double y = 1 - k * k * square;
    double value = sine * carlson_f(x, y, 1);
    if (kind == 2)
        value -= k * k / 3 * sine * square * carlson_j(x, y, 1, 1);
    if (kind == 3)
        value += nu / 3 * sine * square * carlson_j(x, y, 1, 1 - nu * square);
    if (halves == 0)
        return value;
    double whole = kind == 1   ? faasm_comp_ellint_1(k)
                   : kind == 2 ? faasm_comp_ellint_2(k)
                               : faasm_comp_ellint_3(k, nu);
    return value + 2 * halves * whole;
}

double faasm_ellint_1(double k, double phi) { return incomplete(k, 0, phi, 1); }
double faasm_ellint_2(double k, double phi) { return incomplete(k, 0, phi, 2); }
double faasm_ellint_3(double k, double nu, double phi) { return incomplete(k, nu, phi, 3); }
