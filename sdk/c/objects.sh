# shellcheck shell=bash
# Objects that were compiled without threads, for a program that has them, and the other way round. A native compiler
# makes one kind for both, and makefiles count on that. So the command that made an object is kept in the cache, under
# the object's hash; the link runs it again with the other setting, and takes what that makes.

# What the section target_features of an object says: it may have atomic instructions; or it had some, or thread-local
# data, which were made plain. The guards of C++'s static variables (_ZGV) are made plain without a word. Of LLVM's
# bitcode only the names can be read.
readonly threaded_mark=$'\\+\aatomics|__kmpc_' plain_mark='^shared-mem|_ZGV' bitcode_mark=$'BC\xc0\xde'
# Commands are kept for so long.
readonly remembered_days=90

hash_of() {
    hash=$(sha256sum <"$1")
    hash=${hash:0:32}
}

# After `-c`: writes down for each object where it was made, by which of the wrappers, and with which options.
remember_objects() {
    local source object hash option command=("$PWD" faasm-cc)
    case ${0##*/} in *++) command[1]=faasm-c++ ;; esac
    case " $* " in *" -E "* | *" -S "* | *" -M "* | *" -MM "* | *" -fsyntax-only "*) return ;; esac
    if [ $mpi = yes ]; then command+=(--mpi); fi
    compile_options "${options[@]}"
    for option in "${compile_options[@]}"; do
        if [[ $option != -Wp,-M* ]]; then command+=("$option"); fi
    done
    [ -d "$cache/objects" ] || mkdir -p "$cache/objects" 2>/dev/null || return 0
    for source in "${sources[@]}"; do
        object=${source##*/}
        object=${object%.*}.o
        if [ "$out" != a.out ]; then object=$out; fi
        if [ ! -f "$object" ]; then continue; fi
        hash_of "$object"
        { printf '%s\0' "${command[@]}" "$source" >"$cache/objects/$hash"; } 2>/dev/null || true
        # Now and then.
        if [[ $hash == 00* ]]; then find "$cache/objects" -type f -mtime +$remembered_days -delete 2>/dev/null || true; fi
    done
}

# Sets `inputs` to the objects and archives that these options name, by the places of the options.
find_inputs() {
    local at=0 option before="" folder folders=()
    inputs=()
    for option in "$@"; do
        case $before$option in -L?*) folders+=("${option#-L}") ;; esac
        case $option in -L) before=-L ;; *) before="" ;; esac
    done
    for option in "$@"; do
        case $before$option in
        -l?*)
            for folder in "${folders[@]}"; do
                case $option in -l:*) found=$folder/${option#-l:} ;; *) found=$folder/lib${option#-l}.a ;; esac
                if [ -f "$found" ]; then inputs[at]=$found && break; fi
            done
            ;;
        -*) ;;
        *.o | *.obj | *.lo | *.a) if [ -f "$option" ]; then inputs[at]=$option; fi ;;
        esac
        case $option in -o) before=-o ;; *) before="" ;; esac
        at=$((at + 1))
    done
}

is_marked() {
    LC_ALL=C grep -qsaE "$@"
}

has_objects_with() {
    local mark=$1 inputs found
    shift
    find_inputs "$@"
    [ ${#inputs[@]} -gt 0 ] && is_marked "$mark" "${inputs[@]}"
}

# Runs the command of an object's hash again, with threads or without. Fails if a source is newer than the object.
compile_again() {
    local record=$cache/objects/$2 command file
    mapfile -d '' -t command <"$record"
    cd "${command[0]}" && FAASM_CC_THREADS=$1 "$sdk/${command[1]}" "${command[@]:2}" -w -MMD -MF "$3.d" -c -o "$3" || return 1
    # Names are separated by spaces, and those within names have a backslash before them.
    # shellcheck disable=SC2162
    while read -a command; do
        for file in "${command[@]:1}"; do
            if [ "$file" -nt "$record" ]; then return 1; fi
        done
    done <"$3.d"
    mv "$3" "$record.$1.o"
} >/dev/null 2>&1

# Begins to convert one object if it needs that, which `name` is for people. Sets `result` to what will take its place.
convert_object() {
    local with=$1 object=$2 name=$3 hash must=no
    result=$object
    if [ "$with" = no ]; then
        is_marked "$threaded_mark" "$object" || return 0
        if is_marked __kmpc_ "$object"; then must=yes; fi
    elif ! is_marked "^$bitcode_mark" "$object"; then
        if is_marked "$threaded_mark" "$object" || ! is_marked "$plain_mark" "$object"; then return; fi
        must=yes
    fi
    hash_of "$object"
    result=$cache/objects/$hash.$with.o
    originals[$result]=$object
    if [ $must = yes ]; then needed[$result]=$name; fi
    if [ ! -e "$cache/objects/$hash" ] || [ "$result" -nt "$cache/objects/$hash" ]; then return; fi
    if [ $((begun++)) = 0 ] && [ "$with" = yes ] && ! asks_what_exists; then
        echo "faasm-cc: note: recompiling $name and similar objects for threads; compile with -pthread" \
            "to avoid this" >&2
    fi
    rm -f "$result"
    while [ "$(jobs -rp | wc -l)" -ge "$(nproc)" ]; do wait -n || true; done
    compile_again "$with" "$hash" "$fixed/again-$begun.o" &
}

# The same for each member of an archive; writes what they will be into a list.
convert_archive() {
    local with=$1 archive=$2 list=$3 member count=0 folder
    local -A seen=()
    archive=$(readlink -f "$archive")
    while IFS= read -r member; do
        # Several may have one name.
        seen[$member]=$((${seen[$member]:-0} + 1))
        folder=$list.members/$((count++))
        mkdir -p "$folder"
        (cd "$folder" && "${archiver:-ar}" xN "${seen[$member]}" "$archive" "$member") 2>/dev/null ||
            cp "$member" "$folder"
        convert_object "$with" "$folder/${member##*/}" "${archive##*/}(${member##*/})"
        echo "$result"
    done < <("${archiver:-ar}" t "$archive") >"$list"
}

# What was made of an object, or the object itself where that failed and it can be linked as it is.
made_of() {
    if [ -e "$1" ]; then result=$1; else result=${originals[$1]}; fi
}

# Sets `converted` to the options that follow, with objects and archives that fit a program with threads (yes) or
# without (no). Fails if one cannot be had, which `unconverted` names.
convert_objects() {
    local with=$1 mark=$threaded_mark inputs found at result begun=0 members
    local -A originals=() needed=()
    shift
    converted=("$@")
    if [ "$with" = yes ]; then mark="$plain_mark|$bitcode_mark"; fi
    has_objects_with "$mark" "$@" || return 0
    need_folder
    find_inputs "$@"
    for at in "${!inputs[@]}"; do
        is_marked "$mark" "${inputs[at]}" || continue
        if [[ ${inputs[at]} == *.a ]]; then
            convert_archive "$with" "${inputs[at]}" "$fixed/$with-$at"
        else
            convert_object "$with" "${inputs[at]}" "${inputs[at]}"
            converted[at]=$result
        fi
    done
    wait
    for result in "${!needed[@]}"; do
        if [ ! -e "$result" ]; then unconverted=${needed[$result]} && return 1; fi
    done
    for at in "${!inputs[@]}"; do
        if [ -e "$fixed/$with-$at" ]; then
            members=() converted[at]=$fixed/$with-$at.a
            while IFS= read -r found; do made_of "$found" && members+=("$result"); done <"$fixed/$with-$at"
            rm -f "${converted[at]}"
            "${archiver:-ar}" qcs "${converted[at]}" "${members[@]}"
        elif [ -n "${originals[${converted[at]}]:-}" ]; then
            made_of "${converted[at]}"
            converted[at]=$result
        fi
    done
}
