// The C side of by_value.f90.
#include <complex.h>

struct mixed {
    int count;
    double weight;
};

struct handle {
    int number;
};

double total(struct mixed m, struct handle h);
struct mixed doubled(struct mixed m);

double weigh(struct mixed first, struct handle h, float complex z, struct mixed second)
{
    first.count += 100;
    return total(first, h) + 10 * cimagf(z) + doubled(second).weight;
}
