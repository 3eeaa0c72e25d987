# Finds what rallypoint::client needs, both for its build and for find_package(rallypoint).
find_package(Threads REQUIRED)
find_package(OpenSSL 3.0 REQUIRED)
if(NOT TARGET Boost::headers)
  find_package(Boost 1.81 CONFIG QUIET NO_SYSTEM_ENVIRONMENT_PATH)  # CMake 3.30 warns of the search below.
endif()
if(NOT TARGET Boost::headers)
  find_package(Boost 1.81 REQUIRED)
endif()
if(NOT TARGET protobuf::libprotobuf)
  # From version 22 on, protobuf needs Abseil, which only its own package names. Debian's protobuf has no such package.
  # A conda installation that is merely in PATH must not replace the system's protobuf.
  find_package(Protobuf CONFIG QUIET NO_SYSTEM_ENVIRONMENT_PATH)
endif()
if(NOT TARGET protobuf::libprotobuf)
  find_package(Protobuf REQUIRED)
endif()
if(NOT TARGET rallypoint::nghttp2)
  find_library(RALLY_NGHTTP2_LIBRARY nghttp2 REQUIRED)
  find_path(RALLY_NGHTTP2_HEADERS nghttp2/nghttp2.h REQUIRED)
  add_library(rallypoint::nghttp2 UNKNOWN IMPORTED)
  set_target_properties(rallypoint::nghttp2 PROPERTIES
    IMPORTED_LOCATION ${RALLY_NGHTTP2_LIBRARY} INTERFACE_INCLUDE_DIRECTORIES ${RALLY_NGHTTP2_HEADERS})
endif()
