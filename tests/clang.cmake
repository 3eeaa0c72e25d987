# The compiler of the presets with sanitizers: the clang that the group "fuzz" of deploy/packages.txt has installed.
find_program(CMAKE_CXX_COMPILER NAMES clang++-16 clang++-19 REQUIRED)
