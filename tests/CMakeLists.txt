# Tests mirror the product: tests/raft/quorum_test.cc specifies raft/quorum.h. Labels:
# fast (under a minute in all) or slow; unit for all but the simulations; threads for those that ThreadSanitizer runs.
find_package(GTest REQUIRED)

if(RALLY_SANITIZE STREQUAL "thread" AND CMAKE_CXX_COMPILER_ID STREQUAL "Clang")
  add_compile_definitions(__SANITIZE_THREAD__=1)  # g++ defines this name itself, clang 16 does not.
endif()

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

set(long_tests "")
if(RALLY_FUZZ)
  set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS long_under_sanitizers.txt)
  file(STRINGS long_under_sanitizers.txt long_tests REGEX "^[^#]")
  list(JOIN long_tests ":" long_tests)
endif()

# rally_tests(name SOURCES globs [WITHOUT regex] LINKS targets [LABEL fast|slow] [SKIP tests] [ONE_THREAD]): one executable, one ctest entry.
# ONE_THREAD says that neither the tests nor the code that they call start a thread.
add_custom_target(unit_tests)
add_custom_target(threaded_tests)
function(rally_tests name)
  cmake_parse_arguments(ARG "ONE_THREAD" "LABEL;WITHOUT;SKIP" "SOURCES;LINKS" ${ARGN})
  file(GLOB sources CONFIGURE_DEPENDS ${ARG_SOURCES})
  if(ARG_WITHOUT)
    list(FILTER sources EXCLUDE REGEX ${ARG_WITHOUT})
  endif()
  if(NOT sources)
    return()
  endif()
  if(NOT ARG_LABEL)
    set(ARG_LABEL fast)
  endif()
  add_executable(${name} ${sources})
  target_link_libraries(${name} PRIVATE rally_flags rally_test_flags ${ARG_LINKS} GTest::gmock GTest::gtest_main)
  target_compile_options(${name} PRIVATE ${test_optimization})
  set_target_properties(${name} PROPERTIES UNITY_BUILD ${RALLY_UNITY} UNITY_BUILD_BATCH_SIZE 0)
  if(RALLY_UNITY AND NOT RALLY_FUZZ)
    target_compile_options(${name} PRIVATE "SHELL:-include gmock/gmock.h")
  elseif(name STREQUAL "base_test")
    target_precompile_headers(${name} PRIVATE <gmock/gmock.h> <gtest/gtest.h> <string> <vector>)
    if(RALLY_FUZZ)
      target_precompile_headers(${name} PRIVATE support/precompiled.h)
    endif()
  else()
    target_precompile_headers(${name} REUSE_FROM base_test)
  endif()
  add_test(NAME ${name} COMMAND ${name} --gtest_filter=-${ARG_SKIP}:${long_tests} WORKING_DIRECTORY ${CMAKE_SOURCE_DIR})
  set_property(TEST ${name} PROPERTY LABELS ${ARG_LABEL} unit)
  add_dependencies(unit_tests ${name})
  if(NOT ARG_ONE_THREAD)
    set_property(TEST ${name} APPEND PROPERTY LABELS threads)
    add_dependencies(threaded_tests ${name})
  endif()
endfunction()

# Names of their neighbours hide names that these use, so they are compiled alone in any case.
set_source_files_properties(server/api/v2_parse_test.cc server/api/v3/json_test.cc PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)

# tests/fuzz/*.cc: one libFuzzer program each.
if(RALLY_FUZZ)
  add_custom_target(fuzzers)
  file(GLOB fuzzers CONFIGURE_DEPENDS fuzz/*.cc)
  foreach(source IN LISTS fuzzers)
    get_filename_component(name ${source} NAME_WE)
    add_executable(${name} ${source})
    target_link_libraries(${name} PRIVATE rally_server rally_cli GTest::gtest -fsanitize=fuzzer)
    rally_instrument(${name})
    add_dependencies(fuzzers ${name})
  endforeach()
endif()

rally_tests(base_test ONE_THREAD SOURCES raft/base/*_test.cc LINKS rally_base)
rally_tests(tidy_test ONE_THREAD SOURCES tidy_test.cc)
rally_tests(raft_test ONE_THREAD SOURCES raft/*_test.cc raft/support/*.cc LINKS rally_raft)
rally_tests(storage_test SOURCES storage/engine/*_test.cc storage/fs/*_test.cc storage/snapshot/*_test.cc storage/wal/*_test.cc
  LINKS rally_storage)
# The v2 parser and encoder are pure, so they are tested with the tree and not with the whole server.
rally_tests(v2_test ONE_THREAD SOURCES storage/v2/*_test.cc server/protocol/*_test.cc server/api/v2_parse_test.cc
  ${CMAKE_SOURCE_DIR}/server/protocol/v2_json.cc ${CMAKE_SOURCE_DIR}/server/api/v2_parse.cc LINKS rally_storage)
rally_tests(mvcc_test ONE_THREAD SOURCES storage/mvcc/*_test.cc LINKS rally_storage)
rally_tests(lease_test ONE_THREAD SOURCES storage/lease/*_test.cc LINKS rally_storage)
rally_tests(rendezvous_test ONE_THREAD SOURCES rendezvous/*_test.cc rendezvous/*/*_test.cc sim/seeds.cc WITHOUT /tcpstore/
  LINKS rally_rendezvous rally_storage)
rally_tests(tcpstore_test ONE_THREAD SOURCES rendezvous/tcpstore/*_test.cc LINKS rally_rendezvous)
rally_tests(watch_test ONE_THREAD SOURCES storage/watch/*_test.cc LINKS rally_storage)
rally_tests(state_test ONE_THREAD SOURCES server/state/*_test.cc server/requests/*_test.cc storage/auth/*_test.cc storage/backup/*_test.cc
  LINKS rally_server)
# The v3 services against a scripted node and transport.
rally_tests(v3_test SOURCES server/api/v3/*_test.cc server/auth/*_test.cc support/fake_backend.cc LINKS rally_api)
# Fixtures of the server's tests, which those of the client use as well.
add_library(test_server STATIC support/fake_backend.cc support/http_server_fixture.cc support/http2_fixture.cc support/raw_client.cc support/raw_h2_client.cc)
target_link_libraries(test_server PUBLIC rally_server GTest::gtest)
set_target_properties(test_server PROPERTIES UNITY_BUILD ${RALLY_UNITY})
target_compile_options(test_server PRIVATE ${quick})
rally_tests(server_test SOURCES server/*/*_test.cc WITHOUT "/tests/server/(auth|doctor|obs|protocol|requests|state|transport|api/v2_parse)"
  LINKS test_server SKIP Http2Abuse.*)
# These measure memory, so they get a process of their own.
add_test(NAME memory_test COMMAND server_test --gtest_filter=Http2Abuse.* WORKING_DIRECTORY ${CMAKE_SOURCE_DIR})
set_property(TEST memory_test PROPERTY LABELS fast unit threads)
# Every method against a whole member in memory.
rally_tests(methods_test SOURCES server/*_test.cc LINKS rally_server)
rally_tests(obs_test SOURCES server/obs/*_test.cc LINKS rally_server)
rally_tests(doctor_test SOURCES server/doctor/*_test.cc LINKS rally_server)
rally_tests(transport_test SOURCES server/transport/*_test.cc LINKS rally_server)

rally_tests(client_test SOURCES client/*_test.cc client/*/*_test.cc client/support/*.cc WITHOUT /client/cli/ LINKS rally_client test_server)
# The longest programs start first, so that no core waits for one of them at the end.
set_tests_properties(client_test server_test state_test methods_test PROPERTIES COST 100)
rally_tests(cli_test SOURCES client/cli/*_test.cc LINKS rally_cli)
# An agent of its own, for the process tests.
add_executable(test_agent client/agent.cc)
target_link_libraries(test_agent PRIVATE rally_flags rally_client)
# Likewise writers, a watch and a lease.
add_executable(test_client_workload client/workload.cc)
target_link_libraries(test_client_workload PRIVATE rally_flags rally_client)
add_executable(test_client_driver client/cpp/driver.cc)
target_link_libraries(test_client_driver PRIVATE rally_flags rally_light)
foreach(program IN ITEMS test_agent test_client_workload test_client_driver)
  target_compile_options(${program} PRIVATE ${quick})
endforeach()

include(${CMAKE_CURRENT_SOURCE_DIR}/sim/sim.cmake OPTIONAL)
add_custom_target(simulations)
add_dependencies(simulations rallypoint_sim rallypoint_node_sim rallypoint_liveness_sim)
include(${CMAKE_CURRENT_SOURCE_DIR}/bench/bench.cmake OPTIONAL)

include(check_sources.cmake)
rally_check_sources(bench fuzz support)
