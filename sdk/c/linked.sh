# shellcheck shell=bash
# Programs that are linked with libraries that faasm-cc -shared made: `-lx` where there is a libx.so, or its path.
# The program gets a stub for each function of theirs, which finds it when it is called first, and a copy of
# their data; src/posix/linked.c loads them before anything else of the program runs.

# Lists what a module exports, from its bytes in decimal, one a line: `function NAME PARAMETERS RESULTS`, types
# separated by commas, or `data NAME ADDRESS`; and `end - ADDRESS`, where its data ends.
# shellcheck disable=SC2016
readonly exports='
function byte() { at++; return (getline line) > 0 ? line + 0 : stop() }
function stop() { ended = 1; exit }
function number(    value, unit, part) {
    for (unit = 1; (part = byte()) >= 128; unit *= 128) value += (part - 128) * unit
    last = part
    return value + part * unit
}
function text(    left, found) {
    for (left = number(); left > 0 && !ended; left--) found = found sprintf("%c", byte())
    return found
}
function types(    left, found) {
    for (left = number(); left > 0 && !ended; left--) found = found (found == "" ? "" : ",") names[byte()]
    return found == "" ? "-" : found
}
function limits(    flags) { flags = number(); number(); if (flags % 2) number() }
function each_import(    kind) {
    text(); text(); kind = byte()
    if (kind == 0) type_of[functions++] = number()
    else if (kind == 1) { byte(); limits() }
    else if (kind == 2) limits()
    else if (kind == 3) { byte(); byte(); globals++ }
    else { byte(); number() }
}
BEGIN {
    names[127] = "i32"; names[126] = "i64"; names[125] = "f32"; names[124] = "f64"; names[123] = "v128"
    names[112] = "funcref"; names[111] = "externref"
    for (i = 0; i < 8; i++) byte()
    while (!ended) {
        id = byte(); size = number(); end = at + size
        if (id == 0 && text() == "dylink.0") { byte(); number(); print "end", "-", number() }
        else if (id == 1) for (n = number(); n > 0 && !ended; n--) { byte(); type[types_seen++] = types() " " types() }
        else if (id == 2) for (n = number(); n > 0 && !ended; n--) each_import()
        else if (id == 3) for (n = number(); n > 0 && !ended; n--) type_of[functions++] = number()
        else if (id == 6) for (n = number(); n > 0 && !ended; n--) {
            byte(); byte(); byte(); address[globals++] = number(); byte()
        }
        else if (id == 7) {
            for (n = number(); n > 0 && !ended; n--) {
                name = text(); kind = byte(); index_of = number()
                if (kind == 0) print "function", name, type[type_of[index_of]]
                if (kind == 3) print "data", name, address[index_of]
            }
            exit
        }
        while (at < end && !ended) byte()
    }
}'

is_library() {
    [ -f "$1" ] && [ "$(head -c 4 "$1" | od -An -tx1 | tr -d ' ')" = 0061736d ] &&
        head -c 64 "$1" | grep -qa dylink
}

# Sets `linked` to the libraries that these options name, and `unlinked` to the other options.
linked=() unlinked=()
find_linked() {
    local option before="" folder folders=() found
    linked=() unlinked=()
    for option in "$@"; do
        if [ "$before" = -L ]; then folders+=("$option"); fi
        case $option in -L?*) folders+=("${option#-L}") ;; esac
        before=$option
    done
    before=""
    for option in "$@"; do
        found=""
        case $option in
        -l?*)
            for folder in "${folders[@]}"; do
                if is_library "$folder/lib${option#-l}.so"; then found=$folder/lib${option#-l}.so; fi
                if [ -n "$found" ] || [ -e "$folder/lib${option#-l}.a" ]; then break; fi
            done
            ;;
        -*) ;;
        *.so | *.so.*) if [ "$before" != -o ] && is_library "$option"; then found=$option; fi ;;
        esac
        before=$option
        if [ -n "$found" ]; then linked+=("$found"); else unlinked+=("$option"); fi
    done
}

# Writes the stubs of these libraries into a folder, and what they need to be found.
write_stubs() {
    local into=$1 library
    shift
    for library in "$@"; do
        # How large data is the next address tells.
        { od -An -v -tu1 -w1 "$library" 2>/dev/null || true; } | LC_ALL=C awk "$exports" |
            LC_ALL=C sort -s -k 3,3nr | awk '
                $1 == "function" { print; next }
                $3 != at { end = at; at = $3 }
                $1 == "data" { print $1, $2, end - at }'
    done | LC_ALL=C awk '!seen[$2]++ && $2 !~ /^(__wasm_|_initialize$)/' >"$into/exports"
    awk -v into="$into" '
    function list(types,    text) { text = types == "-" ? "" : types; gsub(",", ", ", text); return "(" text ")" }
    $1 == "function" {
        count = $3 == "-" ? 0 : split($3, parts, ",")
        printf "\t.weak %s\n\t.type %s,@function\n%s:\n\t.functype %s %s -> %s\n\t.local i32\n", \
            $2, $2, $2, $2, list($3), list($4)
        printf "\ti32.const 0\n\ti32.load faasm_linked_slots+%d\n\tlocal.tee %d\n\ti32.eqz\n\tif\n", 4 * at, count
        printf "\ti32.const %d\n\tcall faasm_linked_find\n\tlocal.set %d\n\tend_if\n", at, count
        for (i = 0; i < count; i++) printf "\tlocal.get %d\n", i
        printf "\tlocal.get %d\n\tcall_indirect %s -> %s\n\tend_function\n", count, list($3), list($4)
        at++
    }
    BEGIN {
        print "\t.text\n\t.functype faasm_linked_find (i32) -> (i32)"
        print "\t.tabletype __indirect_function_table, funcref"
    }' "$into/exports" >"$into/stubs.s"
    {
        echo '#include <stddef.h>'
        echo 'const char *const faasm_linked_libraries[] = {'
        for library in "$@"; do printf '"%s",\n' "${library##*/}"; done
        echo 'NULL};'
        awk '
        $1 == "function" { functions++; texts = texts "\"" $2 "\",\n"; next }
        {
            printf "__attribute__((weak, aligned(16))) char faasm_data_%d[%d] __asm__(\"%s\");\n", NR, $3, $2
            data = data sprintf("{\"%s\", faasm_data_%d, %d},\n", $2, NR, $3)
        }
        END {
            print "const char *const faasm_linked_names[] = {\n" texts "NULL};"
            print "unsigned faasm_linked_slots[" functions + 1 "];"
            print "const struct { const char *name; void *at; size_t size; } faasm_linked_data[] = {"
            print data "{NULL, NULL, 0}};"
        }' "$into/exports"
    } >"$into/linked.c"
}
