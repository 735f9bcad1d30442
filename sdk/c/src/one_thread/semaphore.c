#include "shared.h"

#include "../pthread/semaphore.c"
