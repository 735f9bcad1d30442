// The elementary functions of `long double complex` numbers.
#define LONG_DOUBLE
#include "elementary.h"
