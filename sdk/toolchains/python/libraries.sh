#!/usr/bin/env bash
# The C libraries behind Python's standard library. Each is installed under $prefix. Sourced, never run.
# shellcheck disable=SC2154 # shares its variables with ./build
set -euo pipefail

# compile_library NAME OPTION... compiles the sources on its input, one per line, into $prefix/lib/libNAME.a.
compile_library() {
    local archive=$prefix/lib/lib$1.a
    bounded xargs -n 1 -P "$jobs" "$cc" -O2 -DNDEBUG "${@:2}" -c
    rm -f "$archive"
    ar rcs "$archive" ./*.o
}

# keep_license NAME FILE adds a licence to those that the standard library's layer carries.
keep_license() {
    install -D -m 644 "$2" "$prefix/licenses/$1.txt"
}

readonly zlib_sources=({adler32,compress,crc32,deflate,infback,inffast,inflate,inftrees,trees,uncompr,zutil}.c)

build_zlib() {
    unpack zlib
    printf '%s\n' "${zlib_sources[@]}" | compile_library z
    cp zlib.h zconf.h "$prefix/include"
    keep_license zlib LICENSE
}

# zlib's functions for gzip files, which only extension modules use.
build_gzip() {
    unpack zlib
    printf '%s\n' gz{close,lib,read,write}.c | compile_library gz -DHAVE_UNISTD_H
}

build_bzip2() {
    unpack bzip2
    printf '%s\n' {blocksort,bzlib,compress,crctable,decompress,huffman,randtable}.c | compile_library bz2
    cp bzlib.h "$prefix/include"
    keep_license bzip2 LICENSE
}

# Its configure script takes longer than the compilation, and would only select these features.
build_xz() {
    unpack xz
    find src/liblzma -name '*.c' | grep -vE '_(mt|small|tablegen)\.c|/(hardware_|outqueue|crc_clmul)' |
        compile_library lzma -Isrc/common -Isrc/liblzma/{api,check,common,delta,lz,lzma,rangecoder,simple} \
            -DHAVE_{STDBOOL_H,STDINT_H,INTTYPES_H,ENCODERS,DECODERS,LZIP_DECODER,VISIBILITY} \
            -DHAVE_{EN,DE}CODER_{LZMA1,LZMA2,DELTA,X86,POWERPC,IA64,ARM,ARMTHUMB,ARM64,SPARC,RISCV} \
            -DHAVE_CHECK_{CRC32,CRC64,SHA256} -DHAVE_MF_{HC3,HC4,BT2,BT3,BT4} -DTUKLIB_FAST_UNALIGNED_ACCESS
    cp -r src/liblzma/api/lzma{,.h} "$prefix/include"
    keep_license xz COPYING.0BSD
}

# CPython bundles an older version, which lacks security fixes.
build_expat() {
    unpack expat --wildcards '*/expat/lib' '*/expat/COPYING'
    printf '#define %s\n' 'BYTEORDER 1234' 'XML_CONTEXT_BYTES 1024' {XML_DTD,XML_GE,XML_NS,HAVE_GETENTROPY}' 1' \
        >expat_config.h
    printf '%s\n' expat/lib/{random_getentropy,xcs,xmlparse,xmlrole,xmltok}.c | compile_library expat -I.
    cp expat_config.h expat/lib/expat{,_external}.h "$prefix/include"
    keep_license expat expat/COPYING
}

build_sqlite() {
    unpack sqlite
    apply_patches "$patches/sqlite"
    bounded ./configure --disable-tcl --disable-readline CC="$native_cc"
    bounded make sqlite3.c B.cc="$native_cc"
    rm -f ./*.o
    echo sqlite3.c | compile_library sqlite3 -DSQLITE_{THREADSAFE=1,OMIT_LOAD_EXTENSION,MAX_MMAP_SIZE=0} \
        -DSQLITE_ENABLE_{FTS4,FTS5,RTREE,MATH_FUNCTIONS} -DSQLITE_MAX_VARIABLE_NUMBER=250000 \
        -DHAVE_{USLEEP,LOCALTIME_R,GMTIME_R,FDATASYNC,PREAD,PWRITE}
    cp sqlite3.h "$prefix/include"
    keep_license sqlite LICENSE.md
}

# Omits what the ssl and hashlib modules cannot use, and rare or obsolete algorithms.
build_openssl() {
    unpack openssl
    bounded perl Configure linux-generic32 CC=faasm-cc AR=ar RANLIB=: -O2 --prefix=/opt/python \
        --openssldir=/opt/python/ssl --with-rand-seed=getrandom -DOPENSSL_NO_UNIX_SOCK \
        no-{asm,shared,pic,dso,engine,module,async,tests,apps,docs,ui-console,afalgeng,secure-memory,thread-pool} \
        no-{autoload-config,atexit,quic,dgram,dtls,comp,cms,cmp,ct,ts,srp,srtp,ocsp,http,filenames} \
        no-{legacy,aria,bf,camellia,cast,idea,mdc2,md4,rc2,rc4,seed,sm2,sm3,sm4,whirlpool,ec2m,slh-dsa,ml-dsa}
    bounded make -j "$jobs" build_generated
    bounded make -j "$jobs" libcrypto.a libssl.a
    rm -rf "$prefix/include/openssl"
    install -D -m 644 -t "$prefix/include/openssl" include/openssl/*.h
    cp libcrypto.a libssl.a "$prefix/lib"
    keep_license openssl LICENSE.txt
}

build_ffi() {
    echo "$own/ffi/ffi.c" | compile_library ffi -Wall -Wextra -Werror
    cp "$own/ffi/ffi.h" "$prefix/include"
}

library_steps() {
    step ffi "Compiling the support for ctypes" build_ffi "$own/ffi" "$toolchain"
    step zlib "Compiling zlib" build_zlib source:zlib "$toolchain"
    step gzip "Compiling zlib's file functions" build_gzip source:zlib "$toolchain"
    step bzip2 "Compiling bzip2" build_bzip2 source:bzip2 "$toolchain"
    step xz "Compiling liblzma" build_xz source:xz "$toolchain"
    step expat "Compiling Expat" build_expat source:expat "$toolchain"
    step sqlite "Compiling SQLite" build_sqlite source:sqlite "$patches/sqlite" "$toolchain"
    step openssl "Compiling OpenSSL" build_openssl source:openssl "$toolchain"
}
