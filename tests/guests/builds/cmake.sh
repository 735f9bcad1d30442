# shellcheck shell=bash
# CMake finds what the user has installed, in each of the ways to name a prefix, and nothing of the host.
names=(Variable Environment Root EnvironmentRoot Appended)
for name in "${names[@]}" Host; do
    mkdir -p "$name"/{bin,include,lib/pkgconfig,"lib/cmake/$name"}
    echo "int $name(void);" >"$name/include/$name.h"
    echo "int $name(void) { return ${#name}; }" | "$CC" -x c -c - -o part.o
    "$AR" rcs "$name/lib/lib$name.a" part.o
    printf '%s\n' "Name: $name" Description: 'Version: 1' "Libs: -L$PWD/$name/lib -l$name" >"$name/lib/pkgconfig/$name.pc"
    cat >"$name/lib/cmake/$name/${name}Config.cmake" <<END
find_path(${name}_HEADERS $name.h REQUIRED)
find_library(${name}_LIBRARY $name REQUIRED)
target_include_directories(main PRIVATE \${${name}_HEADERS})
target_link_libraries(main \${${name}_LIBRARY})
END
done
# A native build finds this package through PATH, which does not lead to its header or library.
: >Host/lib/cmake/Host/HostConfig.cmake
printf '#include <%s.h>\n' stdio "${names[@]}" >main.c
printf 'int main(void) { printf("%%d", %s 0); }' "${names[*]/%/() +}" >>main.c
cat >CMakeLists.txt <<'END'
cmake_minimum_required(VERSION 3.18)
project(search C)
add_executable(main main.c)
list(APPEND CMAKE_PREFIX_PATH ${CMAKE_SOURCE_DIR}/Appended)
foreach(name Variable Environment Root EnvironmentRoot Appended)
  find_package(${name} REQUIRED)
endforeach()
find_package(PkgConfig REQUIRED)
pkg_check_modules(MODULES REQUIRED IMPORTED_TARGET Variable Environment)
find_library(MATH m REQUIRED PATHS /usr/lib)
target_link_libraries(main PkgConfig::MODULES ${MATH})

find_package(Host QUIET)
find_path(HOST_HEADER gnu-versions.h HINTS /usr/include)
find_path(HOST_NESTED_HEADER netlink.h PATHS /usr PATH_SUFFIXES include/linux)
find_library(HOST_LIBRARY BrokenLocale PATHS /usr/lib/${CMAKE_HOST_SYSTEM_PROCESSOR}-linux-gnu)
pkg_check_modules(HOST_MODULE QUIET libcrypt)
foreach(result Host_FOUND HOST_HEADER HOST_NESTED_HEADER HOST_LIBRARY HOST_MODULE_FOUND)
  if(CMAKE_CROSSCOMPILING AND ${result})
    message(SEND_ERROR "${result} is ${${result}}")
  endif()
endforeach()
END
PATH=$PATH:$PWD/Host/bin CMAKE_PREFIX_PATH=$PWD/Environment EnvironmentRoot_ROOT=$PWD/EnvironmentRoot \
    cmake -B build -DCMAKE_PREFIX_PATH="$PWD/Variable" -DRoot_ROOT="$PWD/Root" \
    ${SDK:+"-DCMAKE_TOOLCHAIN_FILE=$SDK/faasm.cmake"} >&2
cmake --build build >&2
run build/main
