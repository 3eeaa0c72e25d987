# The compiler of the presets with sanitizers: the clang that the group "fuzz" of deploy/packages.txt has installed.
find_program(CMAKE_CXX_COMPILER clang++-22 REQUIRED)
