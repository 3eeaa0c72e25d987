# The sources of librallypoint_c.so apart from the protos. The main build, client/package and deploy/wheel read this.
get_filename_component(root ${CMAKE_CURRENT_LIST_DIR}/../.. ABSOLUTE)
file(GLOB rally_client_sources CONFIGURE_DEPENDS ${root}/client/*.cc ${root}/client/channel/*.cc ${root}/client/lighthouse/*.cc
  ${root}/client/sessions/*.cc ${root}/client/store/*.cc)
file(GLOB rally_support_sources CONFIGURE_DEPENDS ${root}/client/net/*.cc ${root}/rendezvous/tcpstore/*.cc ${root}/raft/base/*.cc)
file(GLOB rally_c_sources CONFIGURE_DEPENDS ${root}/client/c/*.cc)
list(APPEND rally_c_sources ${rally_support_sources})

# These must be the first to include their headers.
set_source_files_properties(${root}/client/c/boost_json.cc ${root}/client/c/rallypoint_c.cc PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)
