#include "shared.h"

#include "../pthread/condition.c"
