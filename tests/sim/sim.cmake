# The deterministic simulation of the Raft core. Bugs can be planted in it (--bugs), and it must find them. Sanitizers would
# add nothing to that, so under them it runs the core as shipped.
file(GLOB sim_sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_LIST_DIR}/*.cc raft/support/invariants.cc)
if(RALLY_SANITIZE)
  add_executable(rallypoint_sim ${sim_sources})
  target_link_libraries(rallypoint_sim PRIVATE rally_storage rally_raft Threads::Threads)
else()
  # rally_storage's own Raft link must not bring the clean core along, so the log is built in here.
  file(GLOB sim_wal_sources CONFIGURE_DEPENDS ${CMAKE_SOURCE_DIR}/storage/wal/*.cc)
  add_executable(rallypoint_sim ${sim_sources} ${sim_wal_sources})
  target_link_libraries(rallypoint_sim PRIVATE rally_raft_planted rally_fs Threads::Threads)
endif()
set_target_properties(rallypoint_sim PROPERTIES UNITY_BUILD ${RALLY_UNITY} UNITY_BUILD_BATCH_SIZE 0)

# Whole members in one thread (node/), likewise. The sources that hold planted bugs (RALLY_SERVER_BUG_SOURCES) are compiled
# anew here, and the linker takes these before it looks into the libraries.
file(GLOB node_sim_sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_LIST_DIR}/node/*.cc ${CMAKE_CURRENT_LIST_DIR}/node/clients/*.cc)
# The mode `operators` has a namespace of its own, and so a batch of its own.
file(GLOB operator_sim_sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_LIST_DIR}/node/operators/*.cc)
add_library(rally_operator_sim OBJECT ${operator_sim_sources})
target_link_libraries(rally_operator_sim PRIVATE rally_server)
set_target_properties(rally_operator_sim PROPERTIES UNITY_BUILD ${RALLY_UNITY} UNITY_BUILD_BATCH_SIZE 0)
add_executable(rallypoint_node_sim ${node_sim_sources} ${CMAKE_CURRENT_LIST_DIR}/hunt.cc ${CMAKE_CURRENT_LIST_DIR}/seeds.cc)
target_link_libraries(rallypoint_node_sim PRIVATE rally_operator_sim rally_server)
set_target_properties(rallypoint_node_sim PROPERTIES UNITY_BUILD ${RALLY_UNITY} UNITY_BUILD_MODE GROUP)
set_source_files_properties(${node_sim_sources} PROPERTIES UNITY_GROUP simulation)
if(NOT RALLY_SANITIZE)
  list(TRANSFORM RALLY_SERVER_BUG_SOURCES PREPEND ${CMAKE_SOURCE_DIR}/ OUTPUT_VARIABLE sources_with_bugs)
  target_sources(rallypoint_node_sim PRIVATE ${sources_with_bugs})
  set_source_files_properties(${sources_with_bugs} PROPERTIES UNITY_GROUP members)
  # Linked like the product, for speed.
  target_link_libraries(rallypoint_node_sim PRIVATE rally_jemalloc)
  if(RALLY_STATIC)
    rally_link_statically(rallypoint_node_sim)
  endif()
  target_compile_definitions(rallypoint_node_sim PRIVATE RALLY_SERVER_BUGS=1)
endif()
# CLI11 takes long to compile, so it is kept out of the batches that change often.
set_source_files_properties(${CMAKE_CURRENT_LIST_DIR}/node/main.cc PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON COMPILE_OPTIONS ${quick})

# Agents on whole members (liveness/README.md). Unlike the unit tests it is optimized, because it also runs 10,000 agents.
file(GLOB liveness_sim_sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_LIST_DIR}/liveness/*.cc)
add_executable(rallypoint_liveness_sim ${liveness_sim_sources})
target_link_libraries(rallypoint_liveness_sim PRIVATE rally_server rally_client GTest::gtest_main)
set_target_properties(rallypoint_liveness_sim PROPERTIES UNITY_BUILD ${RALLY_UNITY} UNITY_BUILD_BATCH_SIZE 0)

# Members and sessions for the simulation of Python's agents (agents/README.md).
add_executable(rallypoint_cluster_sim ${CMAKE_CURRENT_LIST_DIR}/agents/cluster.cc ${CMAKE_CURRENT_LIST_DIR}/liveness/agent.cc
  ${CMAKE_SOURCE_DIR}/client/c/json_calls.cc)
target_link_libraries(rallypoint_cluster_sim PRIVATE rally_server rally_client GTest::gtest)
set_target_properties(rallypoint_cluster_sim PROPERTIES UNITY_BUILD ${RALLY_UNITY} UNITY_BUILD_BATCH_SIZE 0)
