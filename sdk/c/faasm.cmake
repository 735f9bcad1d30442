# A toolchain file: cmake -DCMAKE_TOOLCHAIN_FILE=…/sdk/c/faasm.cmake. What it adds to CC=mpicc: test
# programs run where a cluster does, shared libraries become static ones, and libraries of this machine
# are not found.
set(CMAKE_SYSTEM_NAME Generic)
set(CMAKE_SYSTEM_PROCESSOR wasm32)
set(UNIX TRUE)

set(CMAKE_C_COMPILER "${CMAKE_CURRENT_LIST_DIR}/bin/mpicc")
set(CMAKE_CXX_COMPILER "${CMAKE_CURRENT_LIST_DIR}/bin/mpicxx")
# Fortran is optional. Without it, check_language must not find this machine's compiler instead.
set(CMAKE_Fortran_COMPILER "${CMAKE_CURRENT_LIST_DIR}/bin/mpifort")
execute_process(COMMAND "${CMAKE_Fortran_COMPILER}" --version RESULT_VARIABLE lacks_fortran OUTPUT_QUIET ERROR_QUIET)
if(lacks_fortran)
  set(CMAKE_Fortran_COMPILER NOTFOUND)
endif()
set(MPIEXEC_EXECUTABLE "${CMAKE_CURRENT_LIST_DIR}/bin/mpiexec" CACHE FILEPATH "")
set(CMAKE_CROSSCOMPILING_EMULATOR "${CMAKE_CURRENT_LIST_DIR}/bin/mpiexec")

# Makes FindThreads add -pthread, with which a program that also uses dlopen keeps its threads.
set(CMAKE_HAVE_LIBC_PTHREAD FALSE CACHE INTERNAL "")
set(THREADS_PREFER_PTHREAD_FLAG TRUE)

# Libraries are looked for among those for WebAssembly alone, as m for find_library(M m).
execute_process(COMMAND "${CMAKE_C_COMPILER}" -print-file-name=libm.a OUTPUT_VARIABLE libm)
get_filename_component(libraries "${libm}" DIRECTORY)
list(APPEND CMAKE_FIND_ROOT_PATH "${libraries}")
set(CMAKE_LIBRARY_PATH /)
set(CMAKE_FIND_ROOT_PATH_MODE_LIBRARY ONLY)
set(CMAKE_FIND_ROOT_PATH_MODE_INCLUDE ONLY)
set(CMAKE_FIND_ROOT_PATH_MODE_PACKAGE ONLY)
