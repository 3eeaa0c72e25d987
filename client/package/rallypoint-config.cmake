# find_package(rallypoint) defines the target rallypoint::client.
include(${CMAKE_CURRENT_LIST_DIR}/dependencies.cmake)
include(${CMAKE_CURRENT_LIST_DIR}/rallypoint-targets.cmake)
