#include "shared.h"

#include "../pthread/lock_attributes.c"
