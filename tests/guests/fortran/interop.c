// The C half of interop.f90. It prints through Fortran, so that the order of the output is defined.
#include <ISO_Fortran_binding.h>
#include <complex.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

struct record {
    char letter;
    int *data;
    long count;
    int8_t (*action)(int8_t);
    short small;
    double weight;
    size_t size;
    bool flag;
};
struct pair {
    double x, y;
};

extern int shared_counter;
float complex rotate(float complex z);
int8_t negate(int8_t x);
struct pair make_pair(double x);
void print_section(CFI_cdesc_t *x);
void greet_(const char *first, const int *n, const char *second, size_t first_length, size_t second_length);

static int numbers[] = {10, 20, 30, 40, 50};

static void print(const char *text) { greet_(text, &shared_counter, "from C", strlen(text), 4); }

void fill_record(struct record *r, void **pointers, void **out)
{
    r[1] = (struct record){'r', numbers, 3, negate, -7, 8.0, sizeof *r, true};
    pointers[0] = NULL;
    pointers[1] = *out = numbers;
}

float complex scale_single(float complex z, long n) { return z * n; }
double complex scale_double(signed char n, double complex z) { return z * n; }
int64_t widen(short a, intptr_t b, bool c, char d) { return a * 10000000000 + b * 1000 + c * 100 + d; }
long double halve(long double x) { return x / 2; }
struct pair swap(const struct pair *p) { return (struct pair){p->y, p->x}; }

void describe(CFI_cdesc_t *matrix, CFI_cdesc_t *text, CFI_cdesc_t *grown)
{
    char line[100];
    snprintf(line, sizeof line, "%d %d %d %d %d %g %.*s %d", matrix->rank, matrix->type == CFI_type_double,
             (int)matrix->dim[0].extent, (int)matrix->dim[0].sm, CFI_is_contiguous(matrix),
             *(double *)CFI_address(matrix, (CFI_index_t[]){1, 1}), (int)text->elem_len, (char *)text->base_addr,
             grown->type == CFI_type_int);
    print(line);
    CFI_allocate(grown, (CFI_index_t[]){-1}, (CFI_index_t[]){1}, 0);
    memcpy(grown->base_addr, numbers, 3 * sizeof(int));
}

void call_back(void)
{
    char line[100];
    float complex z = rotate(1 + 2 * I);
    snprintf(line, sizeof line, "%g %g %d %g", crealf(z), cimagf(z), negate(100), make_pair(2).y);
    print(line);
    CFI_CDESC_T(1) whole, part;
    CFI_establish((CFI_cdesc_t *)&whole, numbers, CFI_attribute_other, CFI_type_int, 0, 1, (CFI_index_t[]){5});
    CFI_establish((CFI_cdesc_t *)&part, NULL, CFI_attribute_other, CFI_type_int, 0, 1, NULL);
    CFI_section((CFI_cdesc_t *)&part, (CFI_cdesc_t *)&whole, NULL, NULL, (CFI_index_t[]){2});
    print_section((CFI_cdesc_t *)&part);
    shared_counter++;
}
