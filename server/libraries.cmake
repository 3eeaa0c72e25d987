# Finds the server's libraries, and makes a target rally_NAME for each. docs/reference/builds.md states the supported versions.
#
# With RALLY_STATIC the product is one file, and a start does not wait for the dynamic loader, which took most of it
# (server/clients/rpc/early_listen.h). Debian's CMake packages name shared libraries, so the archives are listed here.
# Without RALLY_STATIC, the libraries' own CMake packages say what to link.
find_library(path_of_rocksdb NAMES librocksdb.a)
find_library(path_of_protobuf NAMES libprotobuf.a)
if(NOT DEFINED RALLY_STATIC)  # The default is not cached, because the archives may be installed after a failed attempt.
  set(RALLY_STATIC OFF)
  get_filename_component(archives "${path_of_protobuf}" DIRECTORY)
  # A protobuf with a CMake package is not Debian's, and may need further archives.
  if(path_of_rocksdb AND path_of_protobuf AND NOT EXISTS ${archives}/cmake/protobuf)
    set(RALLY_STATIC ON)
  endif()
endif()
if(DEFINED RALLY_WAS_STATIC AND NOT RALLY_WAS_STATIC STREQUAL RALLY_STATIC)
  unset(OPENSSL_SSL_LIBRARY CACHE)
  unset(OPENSSL_CRYPTO_LIBRARY CACHE)
endif()
set(RALLY_WAS_STATIC ${RALLY_STATIC} CACHE INTERNAL "the kind of the cached libraries")

set(OPENSSL_USE_STATIC_LIBS ${RALLY_STATIC})
set(Boost_USE_STATIC_LIBS ${RALLY_STATIC})
find_package(Boost 1.81 REQUIRED COMPONENTS json url)
if(RALLY_STATIC)
  find_package(Protobuf REQUIRED)
endif()
include(client/package/dependencies.cmake)
# Without this check, a missing header-only library would fail the build only after minutes.
foreach(header IN ITEMS spdlog/spdlog.h fmt/format.h CLI/CLI.hpp)
  get_filename_component(name ${header} DIRECTORY)
  find_path(path_of_${name} ${header} REQUIRED)
  list(APPEND header_folders ${path_of_${name}})
endforeach()
# Debian has no static spdlog and fmt, so only their headers are used.
add_library(rally_spdlog INTERFACE)
target_include_directories(rally_spdlog SYSTEM INTERFACE ${header_folders})
target_compile_definitions(rally_spdlog INTERFACE SPDLOG_FMT_EXTERNAL FMT_HEADER_ONLY)

# rally_link(name libraries...): an interface target of libraries that are found by their file names.
function(rally_link name)
  add_library(${name} INTERFACE)
  foreach(library IN LISTS ARGN)
    if(RALLY_STATIC)
      find_library(path_of_${library} NAMES lib${library}.a REQUIRED)
      target_link_libraries(${name} INTERFACE ${path_of_${library}})
    else()
      find_library(shared_path_of_${library} NAMES ${library} REQUIRED)
      target_link_libraries(${name} INTERFACE ${shared_path_of_${library}})
    endif()
  endforeach()
endfunction()

include(server/rocksdb_version.cmake)
if(RALLY_STATIC)
  find_file(path_of_rocksdb_version rocksdb/version.h REQUIRED)
  rally_check_rocksdb_header("${path_of_rocksdb_version}")
  rally_link(rally_rocksdb rocksdb snappy lz4 zstd bz2 z)
  rally_link(rally_protobuf protobuf z)  # the full runtime: the JSON gateway needs descriptors
else()
  find_package(RocksDB CONFIG REQUIRED)  # Given a version, it would accept only that major version.
  rally_check_rocksdb("${RocksDB_VERSION}")
  rally_link(rally_rocksdb zstd z)  # Backups need these two as well.
  target_link_libraries(rally_rocksdb INTERFACE $<IF:$<TARGET_EXISTS:RocksDB::rocksdb-shared>,RocksDB::rocksdb-shared,RocksDB::rocksdb>)
  rally_link(rally_protobuf)
  target_link_libraries(rally_protobuf INTERFACE protobuf::libprotobuf)
endif()
if(Protobuf_VERSION VERSION_GREATER_EQUAL 22)
  # It would warn wherever we encode a message, or parse what we have encoded. Builds with the older one keep the warning.
  target_compile_options(rally_protobuf INTERFACE -Wno-unused-result)
endif()
target_link_libraries(rally_rocksdb INTERFACE Threads::Threads ${CMAKE_DL_LIBS})
target_link_libraries(rally_protobuf INTERFACE Threads::Threads)
# These have no CMake package in most distributions.
rally_link(rally_nghttp2 nghttp2)
rally_link(rally_jemalloc jemalloc)
rally_link(rally_yaml yaml)
rally_link(rally_crypt crypt)
if(NOT RALLY_STATIC)
  # conda-forge's jemalloc does not replace aligned_alloc(), which Asio uses. Its free() would crash on glibc's memory.
  file(CONFIGURE OUTPUT ${CMAKE_BINARY_DIR}/generated/aligned_alloc.cc CONTENT [[
#include <malloc.h>
extern "C" void* aligned_alloc(size_t alignment, size_t size) noexcept { return memalign(alignment, size); }
]])
  target_sources(rally_jemalloc INTERFACE ${CMAKE_BINARY_DIR}/generated/aligned_alloc.cc)
endif()

# glibc makes the linker warn of functions that would load its shared libraries into a static program.
function(rally_link_statically program)
  # OpenSSL and RocksDB mention these two, but nothing here calls them. So they are replaced by functions that fail.
  set(stubs ${CMAKE_BINARY_DIR}/generated/static_stubs.cc)
  file(CONFIGURE OUTPUT ${stubs} CONTENT [[
extern "C" void* __wrap_dlopen(const char*, int) { return nullptr; }
extern "C" void* __wrap_gethostbyname(const char*) { return nullptr; }
]])
  target_sources(${program} PRIVATE ${stubs})
  target_link_options(${program} PRIVATE -static -Wl,--wrap=dlopen,--wrap=gethostbyname)
  # conda-forge's libstdc++ and libgcc have only weak references to these functions, which take nothing out of libc.a.
  # A call of a missing one would crash or do nothing.
  set(functions create detach join once key_create key_delete getspecific setspecific mutex_lock mutex_unlock
    cond_broadcast cond_destroy cond_signal cond_wait rwlock_rdlock rwlock_unlock rwlock_wrlock)
  list(TRANSFORM functions PREPEND LINKER:--undefined=pthread_)
  target_link_options(${program} PRIVATE ${functions} LINKER:--undefined=sched_yield)
  # getaddrinfo() loads nothing, because names are looked up only in files and DNS (client/net/resolver.cc).
  # An alias gets no warning if it follows the objects that use it.
  target_link_libraries(${program} PRIVATE -Wl,--wrap=getaddrinfo,--defsym=__wrap_getaddrinfo=__real_getaddrinfo)
endfunction()
