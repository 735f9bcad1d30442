#include "shared.h"

#include "../pthread/keys.c"
