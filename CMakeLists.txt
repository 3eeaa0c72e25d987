# Rallypoint. The libraries are few and large, because each one costs the compiler the time for all its headers.
# tests/tidy_test.cc checks the finer layers of ARCHITECTURE.md. CMakePresets.json has the presets.
#
# The client library becomes a part of other projects, so it asks only for the CMake and the C++ that its first release did.
cmake_minimum_required(VERSION 3.25)
project(rallypoint VERSION 0.5.0 LANGUAGES CXX)

set(CMAKE_CXX_STANDARD 23)
set(CMAKE_CXX_STANDARD_REQUIRED ON)
set(CMAKE_CXX_EXTENSIONS OFF)
set(CMAKE_CXX_SCAN_FOR_MODULES OFF)  # Newer CMake would preprocess each source twice.

# Other projects get only the client library (docs/clients/cpp.md).
include(CMakeDependentOption)
cmake_dependent_option(RALLY_CLIENT_ONLY "build only rallypoint::client, which needs no RocksDB or jemalloc" OFF PROJECT_IS_TOP_LEVEL ON)
option(RALLY_INSTALL "build rallypoint::client, and let 'cmake --install' install it and the server" ${PROJECT_IS_TOP_LEVEL})
if(RALLY_CLIENT_ONLY)
  add_subdirectory(client/package)
  return()
endif()

cmake_minimum_required(VERSION 4.4)
if(CMAKE_CXX_COMPILER_ID STREQUAL "GNU" AND CMAKE_CXX_COMPILER_VERSION VERSION_LESS 16)
  message(FATAL_ERROR "The server needs GCC 16, and ${CMAKE_CXX_COMPILER} is GCC ${CMAKE_CXX_COMPILER_VERSION}. "
    "If you have installed GCC 16 since the last build, remove ${CMAKE_BINARY_DIR}. Otherwise see docs/operations/build.md.")
endif()

set(CMAKE_EXPORT_COMPILE_COMMANDS ON)
set(CMAKE_UNITY_BUILD_RELOCATABLE ON)  # Otherwise the compiler cache would not serve another checkout.
set(RALLY_SANITIZE "" CACHE STRING "comma-separated sanitizers, e.g. address,undefined")
option(RALLY_FUZZ "instrument the code for libFuzzer, and build its targets too (needs clang)" OFF)
option(RALLY_UNITY "compile many files at a time: far less work for a whole build, more for a small change" ON)
# A plain `cmake -B build` gives the same code as the preset release.
if(NOT CMAKE_BUILD_TYPE AND NOT CMAKE_CONFIGURATION_TYPES AND NOT CMAKE_CXX_FLAGS MATCHES "(^| )-O")
  string(PREPEND CMAKE_CXX_FLAGS "-O2 -g1 ")
endif()

# For code that need not be fast. g++ compiles with -Og as quickly as with -O0; clang under sanitizers does not.
set(quick -Og)
if(RALLY_SANITIZE)
  set(quick -O0)
endif()

if(RALLY_UNITY)
  # A batch needs up to 3 GB, so with little memory Ninja compiles fewer at a time. A container may have less than its host.
  cmake_host_system_information(RESULT memory_mib QUERY TOTAL_PHYSICAL_MEMORY)
  math(EXPR compilers_max "${memory_mib} / 3000")
  foreach(file IN ITEMS /sys/fs/cgroup/memory.max /sys/fs/cgroup/memory/memory.limit_in_bytes)
    if(EXISTS ${file})
      file(READ ${file} bytes)
      if(bytes MATCHES "^[0-9]+")
        math(EXPR fitting "${CMAKE_MATCH_0} / (3000 << 20)")
        if(fitting LESS compilers_max)
          set(compilers_max ${fitting})
        endif()
      endif()
    endif()
  endforeach()
  if(compilers_max EQUAL 0)
    set(compilers_max 1)
  endif()
  set_property(GLOBAL APPEND PROPERTY JOB_POOLS compilers=${compilers_max})
  set(CMAKE_JOB_POOL_COMPILE compilers)
endif()

find_program(CCACHE ccache)
if(CCACHE)
  set(CMAKE_CXX_COMPILER_LAUNCHER CCACHE_BASEDIR=${CMAKE_SOURCE_DIR} CCACHE_NOHASHDIR=1 CCACHE_SLOPPINESS=pch_defines,time_macros,include_file_mtime,include_file_ctime ${CCACHE})
endif()
# The compiler is faster with its heap in transparent huge pages. A glibc before 2.35 ignores this.
list(PREPEND CMAKE_CXX_COMPILER_LAUNCHER ${CMAKE_COMMAND} -E env GLIBC_TUNABLES=glibc.malloc.hugetlb=1)

add_library(rally_flags INTERFACE)
target_include_directories(rally_flags INTERFACE ${CMAKE_SOURCE_DIR} ${CMAKE_BINARY_DIR}/generated)
target_compile_options(rally_flags INTERFACE -Wall -Wextra -Wno-missing-field-initializers -fno-omit-frame-pointer)
# With the checkout's path in __FILE__, the compiler cache would not serve another checkout.
target_compile_options(rally_flags INTERFACE -fmacro-prefix-map=${CMAKE_SOURCE_DIR}/=)
# Our own sources include raft/base/reason.h only if they use it, so that a new reason rebuilds few of them.
target_compile_definitions(rally_flags INTERFACE RALLY_ONLY_DECLARE_REASON)
if(RALLY_SANITIZE)
  target_compile_options(rally_flags INTERFACE -fsanitize=${RALLY_SANITIZE} -fno-sanitize-recover=all)
  target_link_options(rally_flags INTERFACE -fsanitize=${RALLY_SANITIZE})
endif()
if(NOT CMAKE_SYSTEM_PROCESSOR STREQUAL "x86_64")
  # Members on different architectures must compute the same state, so all follow x86-64.
  target_compile_options(rally_flags INTERFACE -fsigned-char -ffp-contract=off)
endif()
if(RALLY_SANITIZE MATCHES "address")
  # This finds what the sanitizers cannot see: the value of an empty optional, or an index behind a view but inside its buffer.
  target_compile_options(rally_flags INTERFACE -D_GLIBCXX_ASSERTIONS)
endif()
# In unoptimized code, UBSan's checks of every pointer cost much time, and AddressSanitizer finds most of the same faults.
set(without_pointer_checks -fno-sanitize=alignment,null,vptr,object-size)
if(CMAKE_CXX_COMPILER_ID STREQUAL "Clang")
  target_compile_options(rally_flags INTERFACE -fpch-instantiate-templates)
else()
  target_compile_options(rally_flags INTERFACE -fpch-preprocess)
  if(RALLY_UNITY)
    # g++ would spend a tenth of its time collecting garbage. This lets it begin at 1.8 GB, within the memory of a batch.
    target_compile_options(rally_flags INTERFACE --param=ggc-min-heapsize=1200000 --param=ggc-min-expand=50)
  endif()
endif()

include(server/libraries.cmake)

# Two builds read the libraries' headers only once: dev, which compiles each file alone, and asan, which CI compiles from
# nothing. asan is not optimized either. rally_instrument(target) prepares a target of it for libFuzzer.
if(RALLY_FUZZ)
  # Without the timestamp, the compiler cache knows a precompiled header again.
  target_compile_options(rally_flags INTERFACE ${without_pointer_checks} "SHELL:-Xclang -fno-pch-timestamp")
endif()
if(RALLY_FUZZ OR RALLY_PRESET STREQUAL "dev")
  file(CONFIGURE OUTPUT generated/empty.cc CONTENT "")
  add_library(rally_precompiled OBJECT ${CMAKE_BINARY_DIR}/generated/empty.cc)
  target_link_libraries(rally_precompiled PRIVATE rally_flags)
  target_compile_options(rally_precompiled PRIVATE $<$<BOOL:${RALLY_FUZZ}>:-fsanitize=fuzzer-no-link>)
  target_precompile_headers(rally_precompiled PRIVATE tests/support/precompiled.h)
endif()
function(rally_instrument name)
  target_compile_options(${name} PRIVATE $<$<BOOL:${RALLY_FUZZ}>:-fsanitize=fuzzer-no-link>)
  target_precompile_headers(${name} REUSE_FROM rally_precompiled)
endfunction()

# All headers that are generated from protos: what tests/clang-tidy needs of a build.
add_custom_target(generated_headers)

# The compiler needs up to 20 s for the headers of one source, so RALLY_UNITY compiles a library in a few large batches.
# Therefore the private names of a library must differ, also from those in its other files.
# This code is on no hot path, and its batches are compiled with ${quick}.
set(RALLY_COLD_SOURCES "^(client/cli|server/(common/config|clients/console|doctor|lifecycle/(directory|founding|migration|passwords|recovery|rollout|startup)))/"
  "^server/[a-z]+/(api/(status_pages|v2_auth_forms|v2_members|v2_stats)|backups/[a-z_]+|system/(cores|mounts|private_files|systemd))[.]cc$"
  "^server/common/tls/(certificate_checks|certificate_directory|certs_command|issuer|member_tls|revocation_watcher)[.]cc$"
  "/(cluster_info|doctor|health|inspect|messages|quota|reflection|series|tokens)[.]pb[.]cc$")
# These lie in the same folders, but run for each request, or for each row of a backup.
set(RALLY_HOT_SOURCES "^server/[a-z]+/(config/url|directory/crash_guard|recovery/restore_check)[.]cc$")
# These get a batch of their own, which limits the compiler's memory.
set(RALLY_NETWORK_SOURCES "^server/(clients/(api|client_port|rpc)|coordination/(calls|transport)|common/tls)/[a-z_0-9]+[.]cc$")
# So do the commands that need training's messages, so that a change of those does not compile the others again.
set(RALLY_TRAINING_COMMANDS "^client/cli/(diagnosis|doctor|drain|inspect|job|lighthouse|node|quota|save|store|survey|token|top)[_.]")
# protoc uses these names in each file. With another version of it, the messages are not batched.
if(Protobuf_VERSION MATCHES "^3[.]21[.]")
  set(RALLY_PRIVATE_MESSAGE_NAMES schemas file_default_instances)
elseif(Protobuf_VERSION MATCHES "^35[.]")
  set(RALLY_PRIVATE_MESSAGE_NAMES schemas file_message_globals _static_init2_)
endif()

# Replaces the list `sources` of a library with the files that include them in batches.
function(rally_batch name)
  list(JOIN RALLY_COLD_SOURCES "|" cold)
  set(batches "")
  foreach(source IN LISTS sources)
    get_source_file_property(alone ${source} SKIP_UNITY_BUILD_INCLUSION)
    if(alone OR NOT source MATCHES "[.]cc$" OR (source MATCHES "[.]pb[.]cc$" AND NOT RALLY_PRIVATE_MESSAGE_NAMES))
      list(APPEND batches ${source})
      continue()
    endif()
    set(batch ${name})
    set(text "#include \"${source}\"\n")
    if(source MATCHES "[.]pb[.]cc$")
      string(APPEND batch _messages)
      string(REGEX REPLACE "cc$" "h" header ${source})
      get_filename_component(stem ${source} NAME_WE)
      foreach(private IN LISTS RALLY_PRIVATE_MESSAGE_NAMES)
        set(text "#define ${private} ${stem}_${private}\n${text}#undef ${private}\n")
      endforeach()
      string(PREPEND text "#include \"${header}\"\n")  # It has fields of these names.
    endif()
    if(source MATCHES "${RALLY_TRAINING_COMMANDS}" AND NOT RALLY_SANITIZE)
      string(APPEND batch _training)
    endif()
    if(source IN_LIST RALLY_SERVER_BUG_SOURCES AND NOT RALLY_SANITIZE)
      string(APPEND batch _bugs)
    elseif(source MATCHES "${cold}" AND NOT source MATCHES "${RALLY_HOT_SOURCES}")
      string(APPEND batch _cold)
    elseif(source MATCHES "${RALLY_NETWORK_SOURCES}" AND NOT source IN_LIST seams)
      string(APPEND batch _network)
    endif()
    list(APPEND names ${batch})
    string(APPEND text_of_${batch} "${text}")
  endforeach()
  list(REMOVE_DUPLICATES names)
  foreach(batch IN LISTS names)
    set(file ${CMAKE_BINARY_DIR}/generated/${batch}.cc)
    file(CONFIGURE OUTPUT ${file} CONTENT "${text_of_${batch}}")
    if(batch MATCHES "_cold$")
      set_property(SOURCE ${file} PROPERTY COMPILE_OPTIONS ${quick})
    endif()
    list(APPEND batches ${file})
  endforeach()
  set(sources ${batches} PARENT_SCOPE)
endfunction()

# rally_library(name SOURCES globs... WITHOUT files... PROTOS files... LINKS targets...): a static library of all .cc files that match.
function(rally_library name)
  cmake_parse_arguments(ARG "" "" "SOURCES;WITHOUT;PROTOS;LINKS;DEFINES" ${ARGN})
  set(sources "")
  if(ARG_SOURCES)
    file(GLOB sources CONFIGURE_DEPENDS RELATIVE ${CMAKE_SOURCE_DIR} ${ARG_SOURCES})
  endif()
  list(FILTER sources EXCLUDE REGEX "(^|/)main\\.cc$")
  list(REMOVE_ITEM sources ${ARG_WITHOUT})
  foreach(proto IN LISTS ARG_PROTOS)
    get_filename_component(dir ${proto} DIRECTORY)
    string(REGEX REPLACE "\\.proto$" "" stem ${proto})
    set(generated ${CMAKE_BINARY_DIR}/generated/${stem}.pb.cc ${CMAKE_BINARY_DIR}/generated/${stem}.pb.h)
    file(MAKE_DIRECTORY ${CMAKE_BINARY_DIR}/generated/${dir})
    add_custom_command(OUTPUT ${generated}
      COMMAND protobuf::protoc --cpp_out=${CMAKE_BINARY_DIR}/generated -I${CMAKE_SOURCE_DIR} ${CMAKE_SOURCE_DIR}/${proto}
      DEPENDS ${proto} VERBATIM)
    list(APPEND sources ${generated})
    target_sources(generated_headers PRIVATE ${generated})
  endforeach()
  if(RALLY_UNITY)
    rally_batch(${name})
  endif()
  if(sources)
    add_library(${name} STATIC ${sources})
    target_link_libraries(${name} PUBLIC rally_flags ${ARG_LINKS})
    target_compile_definitions(${name} PUBLIC ${ARG_DEFINES})
    if(TARGET rally_precompiled)
      rally_instrument(${name})
    endif()
  else()
    add_library(${name} INTERFACE)
    target_link_libraries(${name} INTERFACE rally_flags ${ARG_LINKS})
  endif()
endfunction()

# It runs before the C library has started, and must see no other code.
set_source_files_properties(server/clients/rpc/early_listen.cc PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)

# These hold planted bugs (raft/base/server_bug.h). The simulation compiles them anew, so nothing else may be in their objects.
set(RALLY_SERVER_BUG_SOURCES server/node/requests/requests.cc server/common/threads/log_loop.cc server/training/calls/agent_liveness.cc server/coordination/lease_coordinator.cc server/node/time_keeper.cc
  server/node/requests/access_gate.cc server/state/access_rules.cc server/state/kept_answers.cc server/state/sessions.cc server/state/v3_state.cc
  storage/watch/watch_hub.cc storage/watch/catch_up.cc storage/watch/walks.cc storage/lease/lessor.cc rendezvous/run/run_answers.cc rendezvous/run/run_events.cc
  rendezvous/run/run_agents.cc rendezvous/run/run_budget.cc rendezvous/run/run_newcomers.cc rendezvous/run/run_seating.cc
  server/training/calls/rally_requests.cc storage/mvcc/keyspace_range.cc storage/wal/wal_recovery.cc storage/snapshot/state_directory.cc
  server/coordination/member_requests.cc server/node/snapshot_retry.cc server/state/write_cost.cc server/common/threads/snapshotter.cc server/node/requests/readiness.cc
  server/node/requests/freshness_tracker.cc raft/following.cc raft/receipts.cc server/coordination/size_keeper.cc server/lifecycle/founding/enrollment_founding.cc server/lifecycle/founding/enrollment.cc
  server/lifecycle/startup/lifecycle.cc server/lifecycle/startup/request_handler.cc server/lifecycle/founding/self_check.cc)

rally_library(rally_base SOURCES raft/base/*.cc LINKS Boost::headers OpenSSL::SSL)
rally_library(rally_raft SOURCES raft/*.cc PROTOS raft/raft.proto LINKS rally_base rally_protobuf)
# The same core with the planted bugs compiled in: for tests/sim only, never in the product.
if(NOT RALLY_SANITIZE)
  rally_library(rally_raft_planted SOURCES raft/*.cc PROTOS raft/raft.proto LINKS rally_base rally_protobuf DEFINES RALLY_PLANTED_BUGS=1)
  add_dependencies(rally_raft_planted rally_raft)  # Both generate raft.pb.h, which make must not do twice at once.
endif()
rally_library(rally_fs SOURCES storage/fs/*.cc LINKS rally_base)
rally_library(rally_etcd_api SOURCES storage/etcd_api/*.cc PROTOS storage/etcd_api/mvcc.proto storage/etcd_api/kv.proto storage/etcd_api/auth.proto
  storage/etcd_api/rpc.proto storage/etcd_api/lock.proto storage/etcd_api/election.proto storage/etcd_api/health.proto storage/etcd_api/reflection.proto LINKS rally_protobuf)
rally_library(rally_storage SOURCES storage/auth/*.cc storage/backup/*.cc storage/engine/*.cc storage/etcd_files/*.cc storage/lease/*.cc storage/mvcc/*.cc
  storage/snapshot/*.cc storage/v2/*.cc storage/wal/*.cc storage/watch/*.cc
  PROTOS storage/auth/auth_command.proto storage/auth/auth_rows.proto storage/backup/backup.proto
  LINKS rally_fs rally_raft rally_etcd_api rally_rocksdb Boost::json OpenSSL::SSL)
if(RALLY_STATIC AND CMAKE_SYSTEM_PROCESSOR STREQUAL "x86_64")
  target_link_options(rally_storage INTERFACE -Wl,--wrap=_ZN7rocksdb6crc32c6ExtendEjPKcm)  # storage/engine/rocks_engine.cc
endif()
# The messages of rallypoint.v1 that are not about training.
rally_library(rally_cluster_api PROTOS rendezvous/doctor.proto rendezvous/inspect.proto rendezvous/quota.proto rendezvous/series.proto rendezvous/tokens.proto
  LINKS rally_protobuf)
rally_library(rally_rendezvous SOURCES rendezvous/*.cc rendezvous/*/*.cc PROTOS rendezvous/rendezvous.proto rendezvous/job.proto rendezvous/job_status.proto
  rendezvous/store.proto rendezvous/diagnosis.proto rendezvous/drain.proto rendezvous/lighthouse.proto LINKS rally_base rally_cluster_api)
# The v3 services and our own know the seams server/common/protocol/api.h and server/clients/rpc/{rpc,exchange}.h, and nothing of the node or of sockets.
set(seams server/clients/rpc/rpc.cc server/clients/rpc/returning_calls.cc server/clients/rpc/client_table.cc server/common/config/url.cc server/common/protocol/api.cc server/common/protocol/v2_json.cc)
file(GLOB auth_sources CONFIGURE_DEPENDS RELATIVE ${CMAKE_SOURCE_DIR} server/clients/auth/*.cc)
rally_library(rally_api SOURCES server/clients/api/v3/*.cc ${auth_sources} ${seams} server/clients/api/cluster/*.cc
  LINKS rally_storage rally_cluster_api rally_crypt Boost::headers Boost::json OpenSSL::SSL)
rally_library(rally_net SOURCES client/net/*.cc LINKS rally_base OpenSSL::SSL Boost::headers Threads::Threads)
rally_library(rally_client SOURCES client/*.cc client/channel/*.cc client/lighthouse/*.cc client/sessions/*.cc client/store/*.cc
  LINKS rally_net rally_etcd_api rally_rendezvous rally_base rally_nghttp2 Boost::headers Threads::Threads)
include(client/package/former_paths.cmake)
rally_forward_former_paths(${CMAKE_BINARY_DIR}/generated)
# Only tests link this one. Users get the light API from client/package.
rally_library(rally_light SOURCES client/light/*.cc LINKS rally_client)
if(RALLY_UNITY)  # Otherwise it uses the precompiled headers, which need their own options.
  target_compile_options(rally_light PRIVATE -O0)
endif()
rally_library(rally_cli SOURCES client/cli/*.cc LINKS rally_client rally_storage rally_spdlog OpenSSL::SSL)
include(server/clients/console/bundle.cmake)
# The server without training. A program that links it must define layer() (server/common/layer.h).
rally_library(rally_store SOURCES server/clients/*/*.cc server/common/*/*.cc server/coordination/*.cc server/coordination/*/*.cc server/doctor/*.cc
  server/lifecycle/*/*.cc server/node/*.cc server/node/*/*.cc server/state/*.cc
  WITHOUT ${seams} ${auth_sources}
  PROTOS server/state/command.proto server/coordination/cluster_info.proto server/doctor/messages.proto
  LINKS rally_console_files rally_net rally_yaml rally_api rally_nghttp2 Boost::headers Boost::json Boost::url OpenSSL::SSL rally_spdlog Threads::Threads)
rally_library(rally_training SOURCES server/layer.cc server/training/*/*.cc LINKS rally_store rally_rendezvous)
add_library(rally_server INTERFACE)
target_link_libraries(rally_server INTERFACE rally_training)
# The store calls layer(), but the linker reads the library that defines it before the store's.
target_link_options(rally_server INTERFACE LINKER:--undefined=_ZN10rallypoint6server5layerEv)
# The client library behind a C interface, for bindings (client/c/rallypoint_c.h). Only the tests add it to `all`. protobuf and nghttp2
# are shared libraries here, which a wheel carries beside it. deploy/wheel builds the portable form.
include(client/c/sources.cmake)
if(RALLY_UNITY AND NOT RALLY_SANITIZE)
  list(FILTER rally_c_sources EXCLUDE REGEX "/client/net/[^/]*$")
endif()
add_library(rallypoint_c SHARED EXCLUDE_FROM_ALL ${rally_c_sources})
set_target_properties(rallypoint_c PROPERTIES UNITY_BUILD ${RALLY_UNITY} UNITY_BUILD_BATCH_SIZE 0)
set(messages "[.]pb[.]cc|_messages(_cold)?[.]cc")
foreach(target IN ITEMS rally_etcd_api rally_cluster_api rally_rendezvous)
  get_target_property(sources ${target} SOURCES)
  list(FILTER sources INCLUDE REGEX "${messages}")
  list(APPEND rally_c_messages ${sources})
endforeach()
set_source_files_properties(${rally_c_messages} PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)
if(RALLY_UNITY AND NOT RALLY_SANITIZE)
  # A whole build compiles the client and the messages once, for both the binary and the library.
  set(shareable -fPIC -fno-semantic-interposition)
  set_property(SOURCE ${rally_c_messages} APPEND PROPERTY COMPILE_OPTIONS ${shareable})
  target_compile_options(rally_client PRIVATE ${shareable})
  target_compile_options(rally_net PRIVATE ${shareable})
  target_sources(rallypoint_c PRIVATE $<TARGET_OBJECTS:rally_client> $<TARGET_OBJECTS:rally_net>
    "$<FILTER:$<TARGET_OBJECTS:rally_etcd_api>,INCLUDE,${messages}>" "$<FILTER:$<TARGET_OBJECTS:rally_rendezvous>,INCLUDE,${messages}>"
    $<TARGET_OBJECTS:rally_cluster_api>)
  add_dependencies(rallypoint_c rally_client)
else()
  target_sources(rallypoint_c PRIVATE ${rally_client_sources} ${rally_c_messages})
  add_dependencies(rallypoint_c generated_headers)
endif()
target_link_libraries(rallypoint_c PRIVATE rally_flags Boost::headers protobuf::libprotobuf rallypoint::nghttp2 OpenSSL::SSL Threads::Threads)
target_compile_definitions(rallypoint_c PRIVATE BOOST_JSON_NO_LIB BOOST_CONTAINER_NO_LIB)
target_link_options(rallypoint_c PRIVATE -static-libgcc -Wl,--disable-new-dtags -Wl,--version-script=${CMAKE_SOURCE_DIR}/client/c/rallypoint_c.map)
if(NOT RALLY_SANITIZE)
  target_link_options(rallypoint_c PRIVATE -Wl,-z,defs)  # a missing source file fails the link instead of the first import
endif()
if(RALLY_STATIC AND NOT RALLY_SANITIZE)
  # PyTorch has loaded the system's C++ runtime before, which may be older than this compiler's.
  target_link_options(rallypoint_c PRIVATE -static-libstdc++)
endif()
set_target_properties(rallypoint_c PROPERTIES POSITION_INDEPENDENT_CODE ON BUILD_RPATH "$ORIGIN" LINK_DEPENDS ${CMAKE_SOURCE_DIR}/client/c/rallypoint_c.map)
if(RALLY_CONDA_BUILD)
  # PyTorch loads other versions of the environment's libraries, so the client gets private copies.
  set(bundle ${CMAKE_SOURCE_DIR}/deploy/conda/bundle-libraries)
  set_property(TARGET rallypoint_c APPEND PROPERTY LINK_DEPENDS ${bundle})
  target_link_options(rallypoint_c PRIVATE -Wl,--strip-debug)  # strip can damage a file that patchelf has changed.
  add_custom_command(TARGET rallypoint_c POST_BUILD VERBATIM
    COMMAND ${bundle} ${RALLY_CONDA_BUILD} $<TARGET_FILE:rallypoint_c> client-libraries --private)
endif()
if(TARGET rally_server AND EXISTS ${CMAKE_SOURCE_DIR}/server/main.cc)
  set(build_info ${CMAKE_BINARY_DIR}/generated/build_info.cc)
  add_custom_target(build_info BYPRODUCTS ${build_info} COMMENT "Reading the commit" VERBATIM
    COMMAND ${CMAKE_COMMAND} -DSOURCE=${CMAKE_SOURCE_DIR} -DOUTPUT=${build_info} -P ${CMAKE_SOURCE_DIR}/server/common/system/build_info.cmake)
  add_executable(rallypoint server/main.cc ${build_info})
  if(RALLY_UNITY AND NOT RALLY_SANITIZE)
    # The linker keeps the first copy of each inline function and template. So all optimized code comes before the cold
    # batches, also that of the libraries. jemalloc comes before the C++ library, whose operator new is slower.
    foreach(library IN ITEMS store training api raft storage fs rendezvous etcd_api net client base)
      target_sources(rallypoint PRIVATE "$<FILTER:$<TARGET_OBJECTS:rally_${library}>,EXCLUDE,_cold[.]cc>")
    endforeach()
    if(RALLY_STATIC)
      target_link_libraries(rallypoint PRIVATE ${path_of_rocksdb} ${path_of_protobuf} ${path_of_jemalloc} stdc++)
    endif()
  endif()
  target_link_libraries(rallypoint PRIVATE rally_server rally_cli)
  if(RALLY_STATIC AND NOT RALLY_SANITIZE)
    rally_link_statically(rallypoint)
    if(CMAKE_SYSTEM_PROCESSOR STREQUAL "x86_64")
      target_link_options(rallypoint PRIVATE -Wl,-e,rallypoint_entry)  # server/clients/rpc/early_listen.h
    endif()
  endif()
  if(NOT RALLY_SANITIZE)
    target_link_libraries(rallypoint PRIVATE rally_jemalloc)  # the sanitizers bring their own
  endif()
endif()

if(RALLY_INSTALL)
  add_subdirectory(client/package)
  install(TARGETS rallypoint COMPONENT server)
endif()

# `pip install` needs no test libraries, and the Python package's sdist has no tests.
find_package(GTest QUIET)
if(TARGET GTest::gmock AND EXISTS ${CMAKE_SOURCE_DIR}/tests/CMakeLists.txt)
  enable_testing()
  add_subdirectory(tests)
else()
  message(STATUS "The tests are not built: they need the folder tests/ and 'deploy/install-packages test'")
endif()
