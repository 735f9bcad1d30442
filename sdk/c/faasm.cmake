# A toolchain file: cmake -DCMAKE_TOOLCHAIN_FILE=…/sdk/c/faasm.cmake. What it adds to CC=mpicc: test
# programs run where a cluster does, shared libraries become static ones, and libraries of this machine
# are not found.
set(CMAKE_SYSTEM_NAME Generic)
set(CMAKE_SYSTEM_PROCESSOR wasm32)
set(UNIX TRUE)

# The build tree keeps the ABI with which it was configured, whatever the environment of a later build says.
set(FAASM_ABI "$ENV{FAASM_ABI}" CACHE STRING "lp64 for a 64-bit long, as on Linux, or ilp32")
list(APPEND CMAKE_TRY_COMPILE_PLATFORM_VARIABLES FAASM_ABI)
if(FAASM_ABI)
  string(TOLOWER "-m${FAASM_ABI}" faasm_abi_option)
endif()

# CMake would keep the results of its checks, such as the size of a long, if the ABI changed.
if(NOT DEFINED FAASM_CONFIGURED_ABI)
  string(TOLOWER "${FAASM_ABI}" faasm_abi)
  if(NOT faasm_abi)
    set(faasm_abi ilp32)
  endif()
  set(FAASM_CONFIGURED_ABI ${faasm_abi} CACHE INTERNAL "")
elseif(NOT PROJECT_NAME STREQUAL "CMAKE_TRY_COMPILE")
  # With a setting in the cache, the compilers ignore the environment.
  if(FAASM_ABI)
    string(TOLOWER "${FAASM_ABI}" faasm_abi)
  else()
    string(TOLOWER "$ENV{FAASM_ABI}" faasm_abi)
  endif()
  if(faasm_abi AND NOT faasm_abi STREQUAL FAASM_CONFIGURED_ABI)
    message(FATAL_ERROR "This build directory is for ${FAASM_CONFIGURED_ABI}. Delete it to build for ${faasm_abi}.")
  endif()
endif()

set(CMAKE_C_COMPILER "${CMAKE_CURRENT_LIST_DIR}/bin/mpicc" ${faasm_abi_option})
set(CMAKE_CXX_COMPILER "${CMAKE_CURRENT_LIST_DIR}/bin/mpicxx" ${faasm_abi_option})
# Fortran is optional. Without it, check_language must not find this machine's compiler instead.
set(CMAKE_Fortran_COMPILER "${CMAKE_CURRENT_LIST_DIR}/bin/mpifort" ${faasm_abi_option})
execute_process(COMMAND ${CMAKE_Fortran_COMPILER} --version RESULT_VARIABLE lacks_fortran OUTPUT_QUIET ERROR_QUIET)
if(lacks_fortran)
  set(CMAKE_Fortran_COMPILER NOTFOUND)
endif()
set(MPIEXEC_EXECUTABLE "${CMAKE_CURRENT_LIST_DIR}/bin/mpiexec" CACHE FILEPATH "")
set(CMAKE_CROSSCOMPILING_EMULATOR "${CMAKE_CURRENT_LIST_DIR}/bin/mpiexec")

# Makes FindThreads add -pthread, with which a program that also uses dlopen keeps its threads.
set(CMAKE_HAVE_LIBC_PTHREAD FALSE CACHE INTERNAL "")
set(THREADS_PREFER_PTHREAD_FLAG TRUE)

# The find commands search wherever the user or the project directs them, except in the host's system directories.
# CMAKE_FIND_ROOT_PATH cannot express that, because it would also hide the directories that a project names later.
function(faasm_set_search_paths)
  # This directory has the libraries of the libc, for commands such as find_library(M m).
  execute_process(COMMAND ${CMAKE_C_COMPILER} -print-file-name=libm.a OUTPUT_VARIABLE libm)
  get_filename_component(libraries "${libm}" DIRECTORY)
  execute_process(COMMAND ${CMAKE_C_COMPILER} --print-blas-prefix OUTPUT_VARIABLE blas OUTPUT_STRIP_TRAILING_WHITESPACE)
  # Programs are still found in PATH, but the packages that are installed beside them are not.
  file(TO_CMAKE_PATH "$ENV{PATH}" programs)
  set(CMAKE_FIND_USE_SYSTEM_ENVIRONMENT_PATH FALSE PARENT_SCOPE)
  set(CMAKE_FIND_USE_PACKAGE_REGISTRY FALSE PARENT_SCOPE)
  set(CMAKE_SYSTEM_PREFIX_PATH ${programs} ${CMAKE_FIND_ROOT_PATH} ${libraries} ${CMAKE_INSTALL_PREFIX} ${blas} PARENT_SCOPE)

  # /usr/local is the default destination of an installation, so the user may ask for it.
  set(prefixes /usr /opt/local)
  file(TO_CMAKE_PATH "$ENV{CMAKE_PREFIX_PATH}" requested)
  if(NOT ";${CMAKE_PREFIX_PATH};${CMAKE_FIND_ROOT_PATH};${requested};" MATCHES ";/usr/local/?;")
    list(APPEND prefixes /usr/local)
  endif()
  set(trees)
  foreach(prefix "" ${prefixes})
    list(APPEND trees ${prefix}/include ${prefix}/lib ${prefix}/lib64)
  endforeach()
  # Ignoring a directory does not ignore those in it. Programs stay visible, and so does an explicit <Package>_DIR.
  execute_process(
    COMMAND find -L ${trees} -maxdepth 3 ( -name bin -o -name cmake -o -name "*wasm32*" ) -prune -o -type d -print
    OUTPUT_VARIABLE ignored OUTPUT_STRIP_TRAILING_WHITESPACE ERROR_QUIET)
  string(REPLACE "\n" ";" ignored "${ignored}")
  list(REMOVE_ITEM ignored ${programs})
  set(CMAKE_SYSTEM_IGNORE_PATH / ${prefixes} ${ignored} PARENT_SCOPE)

  # pkg-config still searches PKG_CONFIG_PATH, to which CMake adds CMAKE_PREFIX_PATH.
  if(NOT DEFINED ENV{PKG_CONFIG_LIBDIR})
    set(ENV{PKG_CONFIG_LIBDIR} "${CMAKE_CURRENT_LIST_DIR}/pkgconfig")
  endif()
endfunction()

# CMake reads this file again for each test program, which searches for nothing.
if(NOT PROJECT_NAME STREQUAL "CMAKE_TRY_COMPILE")
  faasm_set_search_paths()
endif()
