#!/usr/bin/env bash
# Builds the mathematical functions of the libc, with replacements for those that are inaccurate or do not set errno.
# The functions run in wasi-libc's source directory. Sourced by build, never run.
# shellcheck disable=SC2154 # shares its variables with build
set -euo pipefail

readonly generated=generated-math picolibc=generated-math/newlib/libm/ld
# musl computes these in double precision.
readonly from_picolibc=" acoshl asinhl coshl erfl expl expm1l log10l log1pl log2l logl powl sinhl tanhl "

# Prints the directives that include the implementation of a member of the libc.
implementation() {
    if [ -e "$recipe/math/src/$1.c" ]; then
        printf '#include "%s"\n' "src/$1.c"
    elif [[ $from_picolibc == *" $1 "* ]]; then
        (cd "$picolibc" && printf '#include "%s"\n' picolibc.h ld128/[es]_"$1.c")
    else
        printf '#include "%s"\n' "math/$1.c"
    fi
}

# Generates the source of a member. Each further argument is "WRAPPER(TYPE, FUNCTION)", with a macro of errors.h.
member() {
    local file=$1 functions function
    shift
    functions=("${@##* }")
    {
        echo '#include "errors.h"'
        for function in "${functions[@]%)}"; do
            echo "static inline __typeof__($function) unchecked_$function;"
            echo "#define $function unchecked_$function"
        done
        implementation "$file"
        for function in "${functions[@]%)}"; do echo "#undef $function"; done
        printf '%s\n' "$@"
    } >"$generated/$file.c"
}

# Generates the members for three precisions of each function, given a macro of errors.h.
families() {
    local name
    for name in "${@:2}"; do
        member "${name}f" "$1(float, ${name}f)"
        member "$name" "$1(double, $name)"
        member "${name}l" "$1(long double, ${name}l)"
    done
}

generate_members() {
    local name precision type suffix
    families UNARY acos acosh asin atanh cosh expm1 log log10 log1p log2 sinh tan
    families UNARY_UNDERFLOW exp exp10 exp2 tgamma
    families BINARY fdim hypot remainder
    families BINARY_UNDERFLOW atan2 pow
    families WITH_EXPONENT scalbn
    families EXPONENT_OF ilogb
    families NEXT_AFTER nextafter
    for precision in float:f double:; do
        type=${precision%:*} suffix=${precision#*:}
        member "erf$suffix" "UNARY_UNDERFLOW($type, erfc$suffix)"
        member "j0$suffix" "UNARY($type, y0$suffix)"
        member "j1$suffix" "UNARY_UNDERFLOW($type, j1$suffix)" "UNARY($type, y1$suffix)"
        member "jn$suffix" "WITH_ORDER($type, jn$suffix)" "WITH_ORDER($type, yn$suffix)"
        member "lgamma${suffix}_r" "WITH_SIGN($type, __lgamma${suffix}_r)"
        member "nexttoward$suffix" "NEXT_TOWARD($type, nexttoward$suffix)"
        member "scalb$suffix" "BINARY_UNDERFLOW($type, scalb$suffix)"
    done
    member math-builtins "UNARY(float, sqrtf)" "UNARY(double, sqrt)"
    # The SDK library has the other precisions of sin, cos, sincos and fmod.
    for name in cosl sinl sqrtl; do member "$name" "UNARY(long double, $name)"; done
    member sincosl "SINE_AND_COSINE(long double, sincosl)"
    member fmodl "BINARY(long double, fmodl)"
    member erfl "UNARY_UNDERFLOW(long double, erfcl)"
    member lgammal "WITH_SIGN(long double, __lgammal_r)"
    member asinhl
    member tanhl
}

# Compiles the sources on standard input, or the generated ones of the same names, into the group `math`.
build_math() {
    local download source
    download=$(fetch_source picolibc)
    mkdir -p "$generated"
    tar -xf "$download" -C "$generated" --no-same-owner --strip-components=1 \
        --wildcards '*/newlib/libm/ld' '*/COPYING.picolibc'
    cp "$generated/COPYING.picolibc" "$new/share"
    (cd "$generated" && apply_patches "$recipe/patches/picolibc")
    generate_members
    while read -r source; do
        if [ -e "$generated/${source##*/}" ]; then echo "$generated/${source##*/}"; else echo "$source"; fi
    done | compile math "${musl_options[@]}" "-I$recipe/math" "-I$picolibc" "-I$musl/src" "-I$bottom/sources"
}
