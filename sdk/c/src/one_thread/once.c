#include "shared.h"

#include "../pthread/once.c"
