#include "shared.h"

#include "../pthread/mutex.c"
