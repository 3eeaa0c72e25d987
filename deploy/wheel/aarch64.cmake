# The toolchain of the static server for aarch64. CMAKE_SYSROOT names a folder with Debian's arm64 libraries,
# and --gcc-install-dir in CMAKE_CXX_FLAGS one with the C++ runtime of GCC 16. build_wheels.py fetches both.
set(CMAKE_SYSTEM_NAME Linux)
set(CMAKE_SYSTEM_PROCESSOR aarch64)
# Debian's cross compiler is GCC 12, which knows little of C++23.
set(CMAKE_CXX_COMPILER clang++-22)
set(CMAKE_CXX_COMPILER_TARGET aarch64-linux-gnu)
set(CMAKE_FIND_ROOT_PATH_MODE_PROGRAM NEVER)
set(CMAKE_FIND_ROOT_PATH_MODE_LIBRARY ONLY)
set(CMAKE_FIND_ROOT_PATH_MODE_INCLUDE ONLY)
set(CMAKE_FIND_ROOT_PATH_MODE_PACKAGE ONLY)
