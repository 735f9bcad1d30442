// The handlers of the checks on pointers and on control flow.
#include "undefined.h"

struct AccessCheck {
    struct SourceLocation location;
    const struct TypeDescriptor *type;
    uint8_t alignment_log;
    // An index into `accesses`.
    uint8_t kind;
};

struct AssumptionCheck {
    struct SourceLocation location;
    struct SourceLocation assumption;
    const struct TypeDescriptor *type;
};

struct ArgumentCheck {
    struct SourceLocation location;
    struct SourceLocation attribute;
    int position;
};

static const char *const accesses[] = {"load of",
                                       "store to",
                                       "reference binding to",
                                       "member access within",
                                       "member call on",
                                       "constructor call on",
                                       "downcast of",
                                       "downcast of",
                                       "upcast of",
                                       "cast to virtual base of",
                                       "_Nonnull binding to",
                                       "dynamic operation on"};

HANDLER(type_mismatch_v1, (struct AccessCheck *check, uintptr_t address), (check, address))
{
    const char *const access = check->kind < COUNT(accesses) ? accesses[check->kind] : "access to";
    const uintptr_t alignment = (uintptr_t)1 << check->alignment_log;
    if (address == 0) {
        REPORT(&check->location, "%s null pointer of type %s", access, check->type->name);
    } else if (address % alignment != 0) {
        REPORT(&check->location, "%s misaligned address 0x%08lx for type %s, which requires %lu byte alignment", access,
               address, check->type->name, alignment);
    } else {
        REPORT(&check->location, "%s address 0x%08lx with insufficient space for an object of type %s", access, address,
               check->type->name);
    }
}

HANDLER(alignment_assumption, (struct AssumptionCheck *check, uintptr_t address, uintptr_t alignment, uintptr_t offset),
        (check, address, alignment, offset))
{
    if (!faasm_ubsan_begin(&check->location))
        return;
    faasm_sanitizer_print("assumption of %lu byte alignment ", alignment);
    if (offset != 0)
        faasm_sanitizer_print("(with offset of %lu byte) ", offset);
    faasm_sanitizer_print("for pointer 0x%08lx of type %s failed", address, check->type->name);
    faasm_ubsan_note(&check->assumption, "alignment assumption was specified here");
    faasm_ubsan_end();
}

HANDLER(pointer_overflow, (struct SourceLocation *location, uintptr_t base, uintptr_t result), (location, base, result))
{
    if (base == 0 && result == 0)
        REPORT(location, "applying zero offset to null pointer");
    else if (base == 0)
        REPORT(location, "applying non-zero offset %lu to null pointer", result);
    else if (result == 0)
        REPORT(location, "applying non-zero offset to non-null pointer 0x%08lx produced null pointer", base);
    else
        REPORT(location, "pointer index expression with base 0x%08lx overflowed to 0x%08lx", base, result);
}

static void report_null_argument(struct ArgumentCheck *check, const char *note)
{
    if (!faasm_ubsan_begin(&check->location))
        return;
    faasm_sanitizer_print("null pointer passed as argument %d, which is declared to never be null", check->position);
    faasm_ubsan_note(&check->attribute, note);
    faasm_ubsan_end();
}

HANDLER(nonnull_arg, (struct ArgumentCheck *check), (check))
{
    report_null_argument(check, "nonnull attribute specified here");
}

HANDLER(nullability_arg, (struct ArgumentCheck *check), (check))
{
    report_null_argument(check, "_Nonnull type annotation specified here");
}

static void report_null_result(const struct SourceLocation *attribute, struct SourceLocation *location,
                               const char *note)
{
    if (!faasm_ubsan_begin(location))
        return;
    faasm_sanitizer_print("null pointer returned from function declared to never return null");
    faasm_ubsan_note(attribute, note);
    faasm_ubsan_end();
}

HANDLER(nonnull_return_v1, (struct SourceLocation *attribute, struct SourceLocation *location), (attribute, location))
{
    report_null_result(attribute, location, "returns_nonnull attribute specified here");
}

HANDLER(nullability_return_v1, (struct SourceLocation *attribute, struct SourceLocation *location),
        (attribute, location))
{
    report_null_result(attribute, location, "_Nonnull return type annotation specified here");
}

// Clang passes no location for -fsanitize=local-bounds, so only the first failure is reported.
HANDLER(local_out_of_bounds, (void), ())
{
    static struct SourceLocation unknown;
    REPORT(&unknown, "access out of bounds");
}

// A program cannot continue after these two.
WEAK void __ubsan_handle_builtin_unreachable(struct SourceLocation *location)
{
    REPORT(location, "execution reached an unreachable program point");
    faasm_ubsan_die();
}

WEAK void __ubsan_handle_missing_return(struct SourceLocation *location)
{
    REPORT(location, "execution reached the end of a value-returning function without returning a value");
    faasm_ubsan_die();
}
