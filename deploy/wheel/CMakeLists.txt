# The portable client library: one file that needs only the C library. build_wheels.py configures this for each platform.
# Debian's protobuf and nghttp2 need Debian's glibc, so they are compiled here from their source packages. The library exports
# only rp_*, so its protobuf and C++ runtime do not meet those of PyTorch.
cmake_minimum_required(VERSION 4.4)
project(rallypoint_portable LANGUAGES C CXX)

set(SOURCE_PACKAGES "" CACHE PATH "the folder that holds protobuf/ and nghttp2/")
set(OPENSSL_PACKAGE "" CACHE PATH "the folder into which Debian's libssl-dev for this architecture was unpacked")
string(REGEX MATCH "x86_64|aarch64" architecture "${CMAKE_C_COMPILER_ARG1}")
get_filename_component(repository ../.. ABSOLUTE)
set(generated ${CMAKE_BINARY_DIR}/generated)
set(CMAKE_CXX_STANDARD 20)
set(CMAKE_CXX_SCAN_FOR_MODULES OFF)  # Zig has no scanner, and the sources have no modules.
set(CMAKE_POSITION_INDEPENDENT_CODE ON)
add_compile_options(-O2 -g0 -fsigned-char -ffunction-sections -fdata-sections)

set(protobuf_BUILD_TESTS OFF CACHE BOOL "")
set(protobuf_BUILD_PROTOC_BINARIES OFF CACHE BOOL "")
set(protobuf_INSTALL OFF CACHE BOOL "")
set(protobuf_WITH_ZLIB OFF CACHE BOOL "")
add_subdirectory(${SOURCE_PACKAGES}/protobuf protobuf EXCLUDE_FROM_ALL SYSTEM)
# The library uses none of these parts, and they take long to compile.
get_target_property(sources libprotobuf SOURCES)
list(FILTER sources EXCLUDE REGEX
  "/compiler/|/(api|duration|empty|field_mask|struct|timestamp)\\.pb|/util/(delimited|field_|message_differencer|time_util)|/io/printer")
set_target_properties(libprotobuf PROPERTIES SOURCES "${sources}" UNITY_BUILD ON UNITY_BUILD_BATCH_SIZE 20
  # Some files leave protobuf's macros defined, which the next one refuses.
  UNITY_BUILD_CODE_AFTER_INCLUDE "#ifdef PROTOBUF_NAMESPACE\n#include <google/protobuf/port_undef.inc>\n#endif")
target_compile_options(libprotobuf PRIVATE -w)
# These share private names with other files.
list(FILTER sources INCLUDE REGEX "\\.pb\\.cc|dynamic_message|json_stream_parser")
set_source_files_properties(${sources} TARGET_DIRECTORY libprotobuf PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)

file(GLOB sources ${SOURCE_PACKAGES}/nghttp2/lib/*.c)
add_library(nghttp2 STATIC ${sources})
target_compile_definitions(nghttp2 PRIVATE HAVE_ARPA_INET_H HAVE_NETINET_IN_H HAVE_TIME_H HAVE_CLOCK_GETTIME)

# Only these two folders of /usr/include may be seen: the rest belongs to this machine's C library.
file(MAKE_DIRECTORY ${generated} ${CMAKE_BINARY_DIR}/include)
foreach(folder IN ITEMS boost nghttp2)
  file(CREATE_LINK /usr/include/${folder} ${CMAKE_BINARY_DIR}/include/${folder} SYMBOLIC)
endforeach()
target_include_directories(nghttp2 SYSTEM PUBLIC ${CMAKE_BINARY_DIR}/include)

# Debian's archives of OpenSSL need no function of a recent glibc. Mirrors carry them as soon as a security update appears,
# which is not true for its sources.
set(openssl ${OPENSSL_PACKAGE}/usr/lib/${architecture}-linux-gnu)
add_library(openssl OBJECT openssl.c)
target_include_directories(openssl SYSTEM PUBLIC ${OPENSSL_PACKAGE}/usr/include ${OPENSSL_PACKAGE}/usr/include/${architecture}-linux-gnu)
target_link_libraries(openssl PUBLIC ${openssl}/libssl.a ${openssl}/libcrypto.a)

file(GLOB protos CONFIGURE_DEPENDS RELATIVE ${repository} ${repository}/storage/etcd_api/*.proto ${repository}/rendezvous/*.proto)
foreach(proto IN LISTS protos)
  string(REPLACE ".proto" ".pb" stem ${generated}/${proto})
  add_custom_command(OUTPUT ${stem}.cc ${stem}.h COMMAND /usr/bin/protoc --cpp_out=${generated} -I${repository} ${repository}/${proto}
    DEPENDS ${repository}/${proto} VERBATIM)
  list(APPEND messages ${stem}.cc)
endforeach()

include(${repository}/client/c/sources.cmake)
set_source_files_properties(${messages} PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)
add_library(rallypoint_c SHARED ${rally_client_sources} ${rally_c_sources} ${messages})
set_target_properties(rallypoint_c PROPERTIES UNITY_BUILD ON UNITY_BUILD_BATCH_SIZE 0)
target_include_directories(rallypoint_c PRIVATE ${repository} ${generated})
target_link_libraries(rallypoint_c PRIVATE libprotobuf nghttp2 openssl)
target_link_options(rallypoint_c PRIVATE -O2 -s -Wl,--gc-sections -Wl,-z,defs -Wl,--version-script=${repository}/client/c/rallypoint_c.map)
