// Describes WebAssembly to flang's front end. This library runs on the build machine, preloaded into flang.
//
// Flang keeps the kinds and sizes of its target in a TargetCharacteristics object. No option enables real(16), which
// Debian's build omits, or disables real(2), and plugins run only after semantic analysis. However,
// setUpTargetCharacteristics (flang/Tools/TargetSetup.h) ends with two calls into shared libraries, which are interposed
// here: it assigns the compiler's version to a member of the object, and then asks for the width of a pointer.
//
// For a 32-bit target, flang also narrows its index type to 32 bits, which silently truncates the trip counts of
// integer(8) loops and the extents of arrays. Two more interposed calls prevent that.
//
// The recipe defines POINTER_BYTES. The library includes no header of the C library, so that clang and lld suffice to build it.
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define RTLD_NEXT ((void *)-1)
#define STRING_ASSIGN "_ZNSt7__cxx1112basic_stringIcSt11char_traitsIcESaIcEE9_M_assignERKS4_"
#define POINTER_WIDTH "_ZN4llvm6Triple22getArchPointerBitWidthENS0_8ArchTypeE"
#define LOWERING_OPTIONS "_ZN4mlir18LowerToLLVMOptionsC1EPNS_11MLIRContextE"
#define POINTER_SPEC "_ZNK4llvm10DataLayout14getPointerSpecEj"
// The start of the names of fir::LLVMTypeConverter's constructors, into which MakeLowerOptions is inlined.
#define TYPE_CONVERTER "_ZN3fir17LLVMTypeConverterC"

// Dl_info.
struct symbol_info {
    const void *file, *base;
    const char *name;
    const void *address;
};

void *dlsym(void *library, const char *name);
int dladdr(const void *address, struct symbol_info *info);
char *strstr(const char *text, const char *part);
_Noreturn void errx(int status, const char *format, ...);

enum { INTEGER, UNSIGNED, REAL, COMPLEX, CHARACTER, LOGICAL, DERIVED, CATEGORIES };
enum { KINDS = 17 };
enum { IEEE_HALTING = 1 << 3, IEEE_STANDARD = 1 << 9, IEEE_ALL = (1 << 12) - 1 };

// libstdc++'s std::string.
struct string {
    const char *data;
    size_t length;
    char buffer[16];
};

// The layout of TargetCharacteristics (flang/Evaluate/target.h) in LLVM 22.1. A kind with alignment 0 is disabled.
struct target {
    uint8_t size[CATEGORIES][KINDS], alignment[CATEGORIES][KINDS];
    bool is_big_endian, is_powerpc, is_sparc, is_windows;
    bool floating_point_properties[2 + 2 * KINDS];
    uint8_t rounding[2];
    size_t procedure_pointer_size, procedure_pointer_alignment, descriptor_alignment, max_size, max_alignment;
    struct string options, version;
    uint16_t ieee_features;
};

static struct target *target;
static bool is_described;

static void describe_webassembly(void)
{
    if (target->size[COMPLEX][16] != 32 || target->alignment[REAL][8] != 8 || !target->is_windows ||
        target->procedure_pointer_size != 8 || target->max_size != 32 || target->ieee_features != IEEE_ALL)
        errx(1, "cannot describe WebAssembly to flang: its build or its target triple is not the expected one");
    for (int category = REAL; category <= COMPLEX; category++) {
        target->alignment[category][2] = target->alignment[category][3] = target->alignment[category][10] = 0;
        target->alignment[category][16] = 16;
    }
    target->is_windows = false;
    target->procedure_pointer_size = target->procedure_pointer_alignment = POINTER_BYTES;
    target->ieee_features &= ~(IEEE_HALTING | IEEE_STANDARD);
}

void string_assign(struct string *to, const struct string *from) __asm__(STRING_ASSIGN);
void string_assign(struct string *to, const struct string *from)
{
    static __typeof__(string_assign) *_Atomic original;
    if (original == NULL)
        original = dlsym(RTLD_NEXT, STRING_ASSIGN);
    original(to, from);
    // An option may quote the version too, as in -DCOMPILER=...
    const char *version = is_described ? NULL : strstr(to->data, "flang version 22.1.");
    const char *value = version == NULL ? NULL : strstr(to->data, "=");
    if (version != NULL && (value == NULL || value > version))
        target = (struct target *)((char *)to - offsetof(struct target, version));
}

unsigned pointer_width(int architecture) __asm__(POINTER_WIDTH);
unsigned pointer_width(int architecture)
{
    static __typeof__(pointer_width) *_Atomic original;
    if (target != NULL && !is_described) {
        describe_webassembly();
        is_described = true;
        // This result only sets the kind of Cray pointers, which must be that of LOC and of MPI's addresses.
        return 64;
    }
    if (original == NULL)
        original = dlsym(RTLD_NEXT, POINTER_WIDTH);
    return original(architecture);
}

// MakeLowerOptions (flang/lib/Optimizer/CodeGen/TypeConverter.cpp) constructs these options, and then reads the width
// of a pointer only to choose the index type.
static _Thread_local bool is_choosing_index_type;

void lowering_options(void *options, void *context) __asm__(LOWERING_OPTIONS);
void lowering_options(void *options, void *context)
{
    __typeof__(lowering_options) *original = dlsym(RTLD_NEXT, LOWERING_OPTIONS);
    original(options, context);
    // MLIR's own calls come here too. In conda-forge's build, several of flang's libraries contain a copy of MLIR.
    struct symbol_info caller;
    if (!dladdr(__builtin_return_address(0), &caller))
        errx(1, "cannot describe WebAssembly to flang: dladdr failed");
    is_choosing_index_type = caller.name != NULL && strstr(caller.name, TYPE_CONVERTER) == caller.name;
}

// The first members of llvm::DataLayout::PointerSpec.
struct pointer_spec {
    uint32_t address_space, width;
};

const struct pointer_spec *pointer_spec(const void *layout, unsigned address_space) __asm__(POINTER_SPEC);
const struct pointer_spec *pointer_spec(const void *layout, unsigned address_space)
{
    static const struct pointer_spec wide = {.width = 64};
    static __typeof__(pointer_spec) *_Atomic original;
    if (is_choosing_index_type) {
        is_choosing_index_type = false;
        return &wide;
    }
    if (original == NULL)
        original = dlsym(RTLD_NEXT, POINTER_SPEC);
    return original(layout, address_space);
}

// For the private variables of an OpenMP task, flang declares malloc with 32 bits but passes a size of 64, and then
// rejects its own IR. This declares it with the type of the size, as for all other calls.
#define CREATE_MALLOC "_ZN4llvm13IRBuilderBase12CreateMallocEPNS_4TypeES2_PNS_5ValueES4_PNS_8FunctionERKNS_5TwineE"

void *create_malloc(void *builder, void *size_type, void *type, void *size, void *count, void *function, void *name)
    __asm__(CREATE_MALLOC);
void *create_malloc(void *builder, void *size_type, void *type, void *size, void *count, void *function, void *name)
{
    __typeof__(create_malloc) *original = dlsym(RTLD_NEXT, CREATE_MALLOC);
    void *(*type_of)(void *value) = dlsym(RTLD_NEXT, "LLVMTypeOf");
    size_type = type_of(size);
    return original(builder, size_type, type, size, count, function, name);
}
