# A project that uses the installed client library. Copy this folder, and build it as docs/clients/cpp.md describes.
cmake_minimum_required(VERSION 3.25)
project(rallypoint_examples CXX)

find_package(rallypoint 0.3 REQUIRED)

foreach(name IN ITEMS hello keys transactions watch lock election tls calls agent)
  add_executable(${name} ${name}.cc)
  target_link_libraries(${name} PRIVATE rallypoint::client)
endforeach()
