#include "shared.h"

#include "../pthread/rwlock.c"
