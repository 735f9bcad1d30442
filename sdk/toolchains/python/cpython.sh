#!/usr/bin/env bash
# CPython itself: a native interpreter for the build, libpython, the modules and the standard library. Sourced, never run.
# shellcheck disable=SC2154 # shares its variables with ./build
set -euo pipefail

# The configured source tree. It stays for later steps and for CPython's test suite.
readonly tree=$root/build/cpython
readonly include=$prefix/include/python3.13
readonly launcher=$repo/sdk/python/runtime
pip_directory=$root/pip-$(source_field pip version)

# It compiles bytecode and runs the build tools of extensions. It uses none of the system's optional libraries, so it
# is the same everywhere and survives their removal.
build_native() {
    mkdir zlib
    (cd zlib && unpack zlib && "$native_cc" -O2 -fPIC -c "${zlib_sources[@]}" && ar rcs libz.a ./*.o)
    unpack cpython --exclude='*/Lib/test'
    bounded ./configure CC="$native_cc" OPT=-O1 MODULE_BUILDTYPE=static --prefix="$root/native" \
        CPPFLAGS="-I$PWD/zlib" LDFLAGS="-L$PWD/zlib" --with-pkg-config=no --disable-test-modules \
        --without-{ensurepip,mimalloc,readline,system-libmpdec} ac_cv_func_gzread=yes ac_cv_lib_z_gzread=yes \
        py_cv_module__{bz2,ctypes,curses,curses_panel,dbm,decimal,gdbm,hashlib,lzma,sqlite3,ssl,tkinter,uuid}=n/a
    bounded make -j "$jobs" pybuilddir.txt
    install -D python new/bin/python3.13
    mkdir -p new/lib Lib/lib-dynload
    cp "$(<pybuilddir.txt)"/_sysconfigdata_*.py Lib
    rm -r Lib/{idlelib,tkinter,turtledemo}
    mv Lib new/lib/python3.13
    new/bin/python3.13 -I -c 'import zlib'
    rm -rf "$root/native"
    mv new "$root/native"
}

# `faasm build` installs the requirements of functions with it.
unpack_pip() {
    local wheel
    wheel=$(fetch_source pip)
    "$native" -I -m zipfile --extract "$wheel" new
    rm -rf "$pip_directory"
    mv new "$pip_directory"
}

configure_cpython() {
    rm -rf "$tree" "$include"
    mkdir "$tree"
    cd "$tree" || return
    unpack cpython
    apply_patches "$patches/cpython"
    CONFIG_SITE=$own/config.site bounded ./configure --host=wasm32-unknown-wasip1 --build="$(./config.guess)" \
        CC=faasm-cc AR=ar OPT=-O2 CPPFLAGS="-I$prefix/include" --prefix=/opt/python --with-build-python="$native" \
        --with-{pymalloc,system-expat,pkg-config=no,tzpath=/usr/share/zoneinfo} --enable-ipv6 --disable-test-modules \
        --without-{ensurepip,mimalloc,readline,system-libmpdec}
    bounded make pybuilddir.txt
    cp "$(<pybuilddir.txt)"/_sysconfigdata_*.py "$prefix/lib"
    cp -r Include "$include"
    cp pyconfig.h "$include"
    keep_license python LICENSE
    keep_license python-bundled Doc/license.rst
}

# A call costs several times more in WebAssembly than in native code, so the compiler inlines across these objects.
readonly hot_objects=(
    Objects/{abstract,call,obmalloc,object,unicodectype}.o Python/{ceval,frame,gc,pystate}.o Modules/{_json,_sre/sre}.o
    Objects/{bool,descr,dict,float,gen,list,long,method,range,set,slice,tuple,type,unicode}object.o
)

# Link-time optimization would add minutes to every link. It runs once instead, and its results replace its inputs.
compile_hot_objects() {
    local index
    bounded make -j "$jobs" EXTRA_CFLAGS="-O3 -flto=thin" "${hot_objects[@]}"
    bounded "$("$cc" -print-prog-name=wasm-ld)" --relocatable --lto-O3 --thinlto-jobs="$jobs" --lto-obj-path=optimized \
        "${hot_objects[@]}" -o unused.o
    for index in "${!hot_objects[@]}"; do mv "optimized$((index + 1))" "${hot_objects[index]}"; done
}

build_libpython() {
    local archives=(libpython3.13.a Modules/_hacl/libHacl_Hash_SHA2.a Modules/_decimal/libmpdec/libmpdec.a)
    cd "$tree" || return
    # The Makefile does not know that objects depend on the libraries' headers.
    find . -name '*.o' -delete
    cp "$own/Setup.local" Modules
    bounded make Makefile
    compile_hot_objects
    # With inlining, its frames are so large that the C stack would overflow before the recursion limit is reached.
    bounded make EXTRA_CFLAGS=-fno-inline-functions Python/compile.o
    bounded make -j "$jobs" "${archives[@]}"
    mv "${archives[@]}" "$prefix/lib"
    find . -name '*.o' -delete
}

# In an interpreter with extension modules, these objects replace those of libpython, and call cross/loader.c.
build_dynload() {
    printf '%s\n' "$tree"/Python/import{,dl}.c | compile_library dynload -fno-strict-overflow -DPy_BUILD_CORE \
        -DHAVE_DYNAMIC_LOADING -I{"$include","$include/internal"}
}

# link_interpreter MODULE THREADS ARGUMENT... links the launcher, the arguments and libpython. THREADS is yes or no.
link_interpreter() {
    local options=(-O2 -DNDEBUG -I{"$include","$include/internal","$prefix/include"})
    if [ "$2" = yes ]; then options+=(-DFAASM_PYTHON_THREADS); fi
    # The builder also links with link.rsp. Through the function that it wraps, the launcher makes a restored snapshot
    # look like a fork to OpenSSL, which then reseeds its generators.
    FAASM_CC_THREADS=$2 bounded "$cc" "${options[@]}" "$launcher"/*.c "${@:3}" "-L$prefix/lib" "@$own/link.rsp" \
        -o "$1.part"
    mv "$1.part" "$1"
}

# link_interpreters DIRECTORY ARGUMENT... links the modules without and with threads.
link_interpreters() {
    mkdir -p "$1"
    link_interpreter "$1/python.wasm" no "${@:2}"
    link_interpreter "$1/python-threads.wasm" yes "${@:2}"
}

link_plain_interpreters() {
    link_interpreters "$root"
}

# pack_layer DIRECTORY ARCHIVE MOUNT_POINT adds bytecode to a directory, and packs it reproducibly.
pack_layer() {
    bounded "$native" -I -m compileall -q -f --invalidation-mode unchecked-hash -s "$1" -p "$3" "$1"
    find "$1" -mindepth 1 -printf '%P\0' | sort -z |
        tar --create --file "$2.part" --directory "$1" --format=ustar --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 \
            --numeric-owner --mode=u=rwX,go=rX --hard-dereference --no-recursion --null --files-from -
    mv "$2.part" "$2"
}

pack_stdlib() {
    local library=layer/lib/python3.13 wheel
    mkdir -p $library/lib-dynload layer/{bin,ssl}
    # platform.libc_ver(), among others, reads the file that sys.executable names.
    echo "The interpreter is the function's module. It cannot be started as a process." >layer/bin/python3
    tar -c -C "$tree/Lib" --exclude=__pycache__ --exclude=./{test,idlelib,tkinter,turtle.py,turtledemo} \
        --exclude=./{curses,ensurepip,venv/scripts,__phello__,__hello__.py} . | tar -x -C $library
    (cd $library && apply_patches "$patches/stdlib")
    # The paths of this machine mean nothing to a function.
    local data=("$prefix"/lib/_sysconfigdata_*.py) text
    text=$(<"${data[0]}")
    echo "${text//"$root"//build}" >"$library/${data[0]##*/}"

    wheel=$(fetch_source certifi)
    "$native" -I -m zipfile --extract "$wheel" certifi
    cp certifi/certifi/cacert.pem layer/ssl/cert.pem
    cp -r "$prefix/licenses" layer
    cp certifi/*.dist-info/licenses/LICENSE layer/licenses/certifi.txt
    pack_layer layer "$root/stdlib.tar" /opt/python
}

native_step() {
    rebuild_without native "$native"
    step native "Compiling a native Python for the build" build_native source:cpython source:zlib
}

cpython_steps() {
    native_step
    rebuild_without pip "$pip_directory"
    step pip "Unpacking pip" unpack_pip source:pip
    rebuild_without configure "$tree/Makefile"
    step configure "Configuring CPython" configure_cpython source:cpython "$own/config.site" "$patches/cpython" "$toolchain"
    step libpython "Compiling CPython" build_libpython "$own/Setup.local" "${hot_objects[*]}" \
        "$(declare -f compile_hot_objects)" @{configure,ffi,zlib,bzip2,xz,expat,sqlite,openssl}
    rebuild_without loader "$prefix/lib/libdynload.a"
    step loader "Compiling the loader of extension modules" build_dynload @libpython
    rebuild_without stdlib "$root/stdlib.tar"
    step stdlib "Packing the standard library" pack_stdlib @native @libpython source:certifi "$patches/stdlib" \
        "$(declare -f pack_layer)"
    # Everything that link_interpreters depends on.
    link_inputs=(@libpython "$launcher" "$own/link.rsp" "$repo"/sdk/c/{src,include} "$(declare -f link_interpreter)"
        "$("$repo/sdk/toolchains/c/build" --key)")
    rebuild_without link "$root"/python{,-threads}.wasm
    step link "Linking the interpreter" link_plain_interpreters "${link_inputs[@]}"
}
