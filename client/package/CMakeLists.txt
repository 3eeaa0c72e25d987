# rallypoint::client, the library that other projects install and link. docs/clients/cpp.md shows each way to use it.
#
# It has the sources of the server's own client libraries, but its copy of etcd's protos is in the package
# rallypoint.*. So neither its descriptors nor its C++ symbols conflict with a program's own copy of these protos.
# The wire format contains no package names, and aliases keep the usual C++ namespaces.
include(CMakePackageConfigHelpers)
include(GNUInstallDirs)

set(root ${PROJECT_SOURCE_DIR})
set(generated ${CMAKE_CURRENT_BINARY_DIR}/generated)
set(proto_copies ${CMAKE_CURRENT_BINARY_DIR}/protos)
include(dependencies.cmake)

foreach(stem IN ITEMS storage/etcd_api/mvcc storage/etcd_api/kv storage/etcd_api/auth storage/etcd_api/rpc
    storage/etcd_api/lock storage/etcd_api/election rendezvous/diagnosis rendezvous/drain rendezvous/rendezvous
    rendezvous/job rendezvous/lighthouse rendezvous/store)
  set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${root}/${stem}.proto)
  file(READ ${root}/${stem}.proto text)
  set(alias "")
  if(text MATCHES "\npackage ([a-z0-9]+);")
    set(alias "#ifndef RALLYPOINT_NO_ETCD_ALIASES\nnamespace ${CMAKE_MATCH_1} = rallypoint::${CMAKE_MATCH_1};\n#endif\n")
    string(REPLACE "\npackage " "\npackage rallypoint." text "${text}")
  endif()
  file(CONFIGURE OUTPUT ${proto_copies}/${stem}.proto CONTENT "@text@" @ONLY)
  file(CONFIGURE OUTPUT ${proto_copies}/${stem}.alias CONTENT "@alias@" @ONLY)
  add_custom_command(OUTPUT ${generated}/${stem}.pb.cc ${generated}/${stem}.pb.h
    COMMAND protobuf::protoc --cpp_out=${generated} -I${proto_copies} ${proto_copies}/${stem}.proto
    COMMAND ${CMAKE_COMMAND} -E cat ${proto_copies}/${stem}.alias >> ${generated}/${stem}.pb.h
    DEPENDS ${proto_copies}/${stem}.proto ${proto_copies}/${stem}.alias VERBATIM)
  list(APPEND rally_messages ${generated}/${stem}.pb.cc)
endforeach()
include(former_paths.cmake)
rally_forward_former_paths(${generated})
set_source_files_properties(${rally_messages} PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)

include(${root}/client/c/sources.cmake)
file(GLOB light_sources CONFIGURE_DEPENDS ${root}/client/light/*.cc)
add_library(rallypoint_client ${rally_client_sources} ${light_sources} ${rally_support_sources} ${rally_messages})
add_library(rallypoint::client ALIAS rallypoint_client)
set_target_properties(rallypoint_client PROPERTIES
  OUTPUT_NAME rallypoint EXPORT_NAME client VERSION ${PROJECT_VERSION}
  CXX_STANDARD 20 POSITION_INDEPENDENT_CODE ON UNITY_BUILD ON UNITY_BUILD_BATCH_SIZE 16)
target_compile_features(rallypoint_client PUBLIC cxx_std_20)
target_compile_options(rallypoint_client PRIVATE -fsigned-char -Wno-missing-field-initializers)
if(NOT CMAKE_BUILD_TYPE AND NOT CMAKE_CONFIGURATION_TYPES AND NOT CMAKE_CXX_FLAGS MATCHES "-O")
  target_compile_options(rallypoint_client PRIVATE -O2)
endif()
set(installed_headers ${CMAKE_INSTALL_INCLUDEDIR}/rallypoint)
target_include_directories(rallypoint_client BEFORE PUBLIC
  "$<BUILD_INTERFACE:${root};${generated};${CMAKE_CURRENT_SOURCE_DIR}/include>" $<INSTALL_INTERFACE:${installed_headers}>)
target_link_libraries(rallypoint_client PUBLIC protobuf::libprotobuf Boost::headers Threads::Threads
  PRIVATE OpenSSL::SSL rallypoint::nghttp2)

if(NOT RALLY_INSTALL)
  return()
endif()
set(CMAKE_INSTALL_DEFAULT_COMPONENT_NAME client)
install(TARGETS rallypoint_client EXPORT rallypoint-targets)
install(DIRECTORY include/ ${generated}/ DESTINATION ${installed_headers} FILES_MATCHING PATTERN *.h)
foreach(pattern IN ITEMS client/*.h client/channel/*.h client/light/*.h client/lighthouse/*.h client/net/*.h client/sessions/*.h
    client/store/*.h raft/base/*.h rendezvous/tcpstore/*.h)
  file(GLOB headers CONFIGURE_DEPENDS ${root}/${pattern})
  get_filename_component(folder ${pattern} DIRECTORY)
  install(FILES ${headers} DESTINATION ${installed_headers}/${folder})
endforeach()
install(FILES ${root}/LICENSE DESTINATION ${CMAKE_INSTALL_DATADIR}/doc/rallypoint)
install(FILES ${root}/docs/clients/cpp.md RENAME README.md DESTINATION ${CMAKE_INSTALL_DATADIR}/doc/rallypoint)

set(config_folder ${CMAKE_INSTALL_LIBDIR}/cmake/rallypoint)
write_basic_package_version_file(rallypoint-config-version.cmake COMPATIBILITY SameMajorVersion)
install(EXPORT rallypoint-targets NAMESPACE rallypoint:: DESTINATION ${config_folder})
configure_file(rallypoint-config.cmake.in rallypoint-config.cmake @ONLY)
install(FILES ${CMAKE_CURRENT_BINARY_DIR}/rallypoint-config.cmake ${CMAKE_CURRENT_BINARY_DIR}/rallypoint-config-version.cmake
  dependencies.cmake DESTINATION ${config_folder})

# The paths are relative to the file, so that `cmake --install --prefix` works and the result can be moved.
file(RELATIVE_PATH libraries_to_headers ${CMAKE_INSTALL_FULL_LIBDIR} ${CMAKE_INSTALL_FULL_INCLUDEDIR})
configure_file(rallypoint.pc.in rallypoint.pc @ONLY)
install(FILES ${CMAKE_CURRENT_BINARY_DIR}/rallypoint.pc DESTINATION ${CMAKE_INSTALL_LIBDIR}/pkgconfig)
