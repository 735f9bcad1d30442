// What picolibc's binary128 functions need from its internal headers. The wrappers in errors.h set errno.
#include <stdint.h>
#include <sys/types.h>

#define _IEEE128_FLOAT
#define _IEEE_754_2008_SNAN 1
#define __FLOAT_WORD_ORDER__ __BYTE_ORDER__
#define __always_inline inline
#include "math_private_openbsd.h"

#define __math_divzerol(negative) ((negative) ? -HUGE_VALL : HUGE_VALL)
#define __math_oflowl(negative) ((negative) ? -HUGE_VALL : HUGE_VALL)
#define __math_uflowl(negative) ((negative) ? -0.0L : 0.0L)
#define __math_invalidl(x) ((long double)NAN)
#define __math_inexactl(x) (x)
#define check_oflowl(x) (x)
#define check_uflowl(x) (x)
#define asr(x, count) ((x) >> (count))
#define lsl(x, count) ((int32_t)((uint32_t)(x) << (count)))
