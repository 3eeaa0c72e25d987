# Tests mirror the product: tests/raft/quorum_test.cc specifies raft/quorum.h.
# This file builds the programs, and parts.cmake says what runs when.
find_package(GTest REQUIRED)
set(RALLY_PRESET release CACHE STRING "the checks of tests/parts.cmake that this build registers")
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS long_under_sanitizers.txt)
include(parts.cmake)

# A whole build runs each test once, so optimizing the test code costs more time than it saves.
if(RALLY_UNITY)
  set(test_optimization -O0)
else()
  set(test_optimization ${quick})
endif()

add_library(rally_test_flags INTERFACE)
if(RALLY_SANITIZE MATCHES "undefined")
  target_compile_options(rally_test_flags INTERFACE ${without_pointer_checks} -fno-sanitize=pointer-overflow)
endif()

# Tests, simulations, fuzzers and benchmarks all keep their rows in memory.
add_library(test_engine STATIC support/memory_engine.cc)
target_link_libraries(test_engine PUBLIC rally_base)
link_libraries(test_engine)

# The default linker would take most of the time after a small change.
find_program(MOLD mold)
if(MOLD AND RALLY_PRESET STREQUAL "dev")
  target_link_options(rally_test_flags INTERFACE -fuse-ld=mold)
endif()

# rally_tests(name SOURCES globs [WITHOUT regex] LINKS targets): one program of unit tests. There are few, because the headers
# take most of the compiler's time. A whole build compiles a program as one file, so the private names in a namespace must differ.
add_custom_target(unit_tests)
function(rally_tests name)
  cmake_parse_arguments(ARG "" "WITHOUT" "SOURCES;LINKS" ${ARGN})
  if(NOT name IN_LIST unit_programs)
    message(FATAL_ERROR "Nothing would run ${name}; add it to unit_programs in tests/parts.cmake")
  endif()
  file(GLOB sources CONFIGURE_DEPENDS ${ARG_SOURCES})
  if(ARG_WITHOUT)
    list(FILTER sources EXCLUDE REGEX ${ARG_WITHOUT})
  endif()
  add_executable(${name} ${sources})
  target_link_libraries(${name} PRIVATE rally_flags rally_test_flags ${ARG_LINKS} GTest::gmock GTest::gtest_main)
  target_compile_options(${name} PRIVATE ${test_optimization})
  set_target_properties(${name} PROPERTIES UNITY_BUILD ${RALLY_UNITY} UNITY_BUILD_BATCH_SIZE 0)
  if(RALLY_UNITY AND NOT RALLY_FUZZ)
    target_compile_options(${name} PRIVATE "SHELL:-include gmock/gmock.h")
  elseif(name STREQUAL "raft_test")
    target_precompile_headers(${name} PRIVATE <gmock/gmock.h> <gtest/gtest.h> <string> <vector>)
    target_precompile_headers(${name} PRIVATE support/precompiled.h)
  else()
    target_precompile_headers(${name} REUSE_FROM raft_test)
  endif()
  add_dependencies(unit_tests ${name})
endfunction()

# Names of their neighbours hide names that these use, so they are compiled alone in any case.
set_source_files_properties(server/clients/api/v2_parse_test.cc server/clients/api/v3/json_test.cc PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)

if(RALLY_FUZZ)
  file(GLOB fuzz_sources CONFIGURE_DEPENDS fuzz/*.cc)
  add_executable(rallypoint_fuzz ${fuzz_sources})
  target_link_libraries(rallypoint_fuzz PRIVATE rally_server rally_cli GTest::gtest -fsanitize=fuzzer)
  set_target_properties(rallypoint_fuzz PROPERTIES UNITY_BUILD ${RALLY_UNITY} UNITY_BUILD_BATCH_SIZE 0)
  rally_instrument(rallypoint_fuzz)
endif()

rally_tests(raft_test SOURCES raft/*_test.cc raft/support/*.cc raft/base/*_test.cc tidy_test.cc LINKS rally_raft)
# The v2 parser and encoder are pure, so they are tested with the tree and not with the whole server.
rally_tests(storage_test SOURCES storage/*/*_test.cc server/common/protocol/*_test.cc server/clients/api/v2_parse_test.cc
  ${CMAKE_SOURCE_DIR}/server/common/protocol/v2_json.cc ${CMAKE_SOURCE_DIR}/server/clients/api/v2_parse.cc
  WITHOUT "/tests/storage/(auth|backup|lease)/" LINKS rally_storage)
# It replaces operator new, which would hide faults of other tests from the sanitizers.
rally_tests(lease_test SOURCES storage/lease/*_test.cc LINKS rally_storage)
rally_tests(rendezvous_test SOURCES rendezvous/*_test.cc rendezvous/*/*_test.cc sim/seeds.cc LINKS rally_rendezvous rally_storage)
rally_tests(state_test SOURCES server/state/*_test.cc server/node/requests/*_test.cc storage/auth/*_test.cc storage/backup/*_test.cc
  server/*_test.cc server/doctor/*_test.cc server/common/obs/*_test.cc server/training/state/*_test.cc
  server/training/monitoring/*_test.cc LINKS rally_server)
# Fixtures of the server's tests, which those of the client use as well.
add_library(test_server STATIC support/fake_backend.cc support/http_server_fixture.cc support/http2_fixture.cc support/raw_client.cc support/raw_h2_client.cc)
target_link_libraries(test_server PUBLIC rally_server GTest::gtest)
set_target_properties(test_server PROPERTIES UNITY_BUILD ${RALLY_UNITY})
target_compile_options(test_server PRIVATE ${quick})
rally_tests(server_test SOURCES server/*/*_test.cc server/*/*/*_test.cc server/clients/api/v3/*_test.cc sim/node/table_engine.cc
  WITHOUT "/tests/server/(doctor|state|store_only|common/(obs|protocol)|node/requests|training/(state|monitoring)|clients/api/v2_parse)" LINKS test_server)
rally_tests(client_test SOURCES client/*_test.cc client/*/*_test.cc client/support/*.cc LINKS rally_cli test_server)

# It links no training, and so proves that the store needs none.
rally_tests(store_only_test SOURCES server/store_only/*.cc LINKS rally_store)

# An agent of its own, for the process tests.
add_executable(test_agent client/agent.cc)
target_link_libraries(test_agent PRIVATE rally_flags rally_client)
# Likewise writers, a watch and a lease.
add_executable(test_client_workload client/workload.cc)
target_link_libraries(test_client_workload PRIVATE rally_flags rally_client)
add_executable(test_client_driver client/cpp/driver.cc)
target_link_libraries(test_client_driver PRIVATE rally_flags rally_light)
add_custom_target(test_drivers)
foreach(program IN ITEMS test_agent test_client_workload test_client_driver)
  target_compile_options(${program} PRIVATE ${test_optimization})
  add_dependencies(test_drivers ${program})
endforeach()
# The tests of processes start these. Python cannot load a library with sanitizers.
if(NOT RALLY_SANITIZE)
  add_custom_target(product ALL)
  add_dependencies(product rallypoint rallypoint_c test_drivers)
endif()

include(${CMAKE_CURRENT_SOURCE_DIR}/sim/sim.cmake OPTIONAL)
add_custom_target(simulations)
add_dependencies(simulations rallypoint_sim rallypoint_node_sim rallypoint_liveness_sim rallypoint_cluster_sim)
include(${CMAKE_CURRENT_SOURCE_DIR}/bench/bench.cmake OPTIONAL)

include(check_sources.cmake)
rally_check_sources(bench fuzz support)
