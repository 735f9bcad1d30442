#include "shared.h"

#include "../pthread/self.c"
