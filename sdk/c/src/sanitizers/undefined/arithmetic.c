// The handlers of the checks on numbers.
#include "undefined.h"

#define TEXT(type, value) faasm_ubsan_format(type, value).text

struct TypedCheck {
    struct SourceLocation location;
    const struct TypeDescriptor *type;
};

// The types are those of two operands, of an array and its index, or of the source and result of a conversion.
struct BinaryCheck {
    struct SourceLocation location;
    const struct TypeDescriptor *first;
    const struct TypeDescriptor *second;
};

struct BuiltinCheck {
    struct SourceLocation location;
    uint8_t kind;
};

static const char *signedness(const struct TypeDescriptor *type)
{
    return faasm_ubsan_is_signed(type) ? "signed" : "unsigned";
}

static void report_overflow(struct TypedCheck *check, ValueHandle left, char operator, ValueHandle right)
{
    const struct TypeDescriptor *const type = check->type;
    REPORT(&check->location, "%s integer overflow: %s %c %s cannot be represented in type %s", signedness(type),
           TEXT(type, left), operator, TEXT(type, right), type->name);
}

HANDLER(add_overflow, (struct TypedCheck *check, ValueHandle left, ValueHandle right), (check, left, right))
{
    report_overflow(check, left, '+', right);
}

HANDLER(sub_overflow, (struct TypedCheck *check, ValueHandle left, ValueHandle right), (check, left, right))
{
    report_overflow(check, left, '-', right);
}

HANDLER(mul_overflow, (struct TypedCheck *check, ValueHandle left, ValueHandle right), (check, left, right))
{
    report_overflow(check, left, '*', right);
}

HANDLER(negate_overflow, (struct TypedCheck *check, ValueHandle value), (check, value))
{
    const struct TypeDescriptor *const type = check->type;
    REPORT(&check->location, "negation of %s cannot be represented in type %s%s", TEXT(type, value), type->name,
           faasm_ubsan_is_signed(type) ? "; cast to an unsigned type to negate this value to itself" : "");
}

HANDLER(divrem_overflow, (struct TypedCheck *check, ValueHandle left, ValueHandle right), (check, left, right))
{
    const struct TypeDescriptor *const type = check->type;
    if (faasm_ubsan_is_signed(type) && faasm_ubsan_integer(type, right) == -1)
        REPORT(&check->location, "division of %s by -1 cannot be represented in type %s", TEXT(type, left), type->name);
    else
        REPORT(&check->location, "division by zero");
}

static bool is_negative(const struct TypeDescriptor *type, ValueHandle value)
{
    return faasm_ubsan_is_signed(type) && faasm_ubsan_integer(type, value) < 0;
}

HANDLER(shift_out_of_bounds, (struct BinaryCheck *check, ValueHandle base, ValueHandle places), (check, base, places))
{
    struct SourceLocation *const location = &check->location;
    const struct TypeDescriptor *const type = check->first;
    const unsigned width = faasm_ubsan_width(type);
    if (is_negative(check->second, places)) {
        REPORT(location, "shift exponent %s is negative", TEXT(check->second, places));
    } else if ((unsigned __int128)faasm_ubsan_integer(check->second, places) >= width) {
        REPORT(location, "shift exponent %s is too large for %u-bit type %s", TEXT(check->second, places), width,
               type->name);
    } else if (is_negative(type, base)) {
        REPORT(location, "left shift of negative value %s", TEXT(type, base));
    } else {
        REPORT(location, "left shift of %s by %s places cannot be represented in type %s", TEXT(type, base),
               TEXT(check->second, places), type->name);
    }
}

HANDLER(out_of_bounds, (struct BinaryCheck *check, ValueHandle index), (check, index))
{
    REPORT(&check->location, "index %s out of bounds for type %s", TEXT(check->second, index), check->first->name);
}

HANDLER(vla_bound_not_positive, (struct TypedCheck *check, ValueHandle bound), (check, bound))
{
    REPORT(&check->location, "variable length array bound evaluates to non-positive value %s",
           TEXT(check->type, bound));
}

HANDLER(float_cast_overflow, (struct BinaryCheck *check, ValueHandle value), (check, value))
{
    REPORT(&check->location, "%s is outside the range of representable values of type %s", TEXT(check->first, value),
           check->second->name);
}

HANDLER(load_invalid_value, (struct TypedCheck *check, ValueHandle value), (check, value))
{
    REPORT(&check->location, "load of value %s, which is not a valid value for type %s", TEXT(check->type, value),
           check->type->name);
}

HANDLER(implicit_conversion, (struct BinaryCheck *check, ValueHandle source, ValueHandle result),
        (check, source, result))
{
    const struct TypeDescriptor *const from = check->first;
    const struct TypeDescriptor *const to = check->second;
    REPORT(&check->location,
           "implicit conversion from type %s of value %s (%u-bit, %s) to type %s changed the value to %s (%u-bit, %s)",
           from->name, TEXT(from, source), faasm_ubsan_width(from), signedness(from), to->name, TEXT(to, result),
           faasm_ubsan_width(to), signedness(to));
}

HANDLER(invalid_builtin, (struct BuiltinCheck *check), (check))
{
    enum { TRAILING_ZEROS, LEADING_ZEROS, ASSUMPTION };
    if (check->kind == ASSUMPTION)
        REPORT(&check->location, "assumption is violated during execution");
    else
        REPORT(&check->location, "passing zero to __builtin_%s(), which is not a valid argument",
               check->kind == TRAILING_ZEROS ? "ctz" : "clz");
}
