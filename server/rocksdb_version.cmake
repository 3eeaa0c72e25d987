# Decides which versions of RocksDB the server may link. tests/conda/test_rocksdb_version.py specifies it.

# rally_check_rocksdb(version): stops the configuration if that version is not supported.
function(rally_check_rocksdb version)
  if(version VERSION_LESS 7.8)
    message(FATAL_ERROR "Rallypoint needs RocksDB 7.8 or later, and found ${version}. See docs/reference/builds.md.")
  endif()
  # 8.3.3, 8.4.4 and 8.5.1 have the fix too, but one range is easier to state.
  if(version VERSION_GREATER_EQUAL 8.1 AND version VERSION_LESS 8.5.3)
    message(FATAL_ERROR "Rallypoint refuses RocksDB 8.1 to 8.5.2, and found ${version}. In this range, a compaction can lose rows "
      "after a read error (rocksdb#11782). Use 7.8 to 8.0, or 8.5.3 or later, or build with deploy/conda-env. See docs/reference/builds.md.")
  endif()
endfunction()

# rally_check_rocksdb_header(path): the same for the version in rocksdb/version.h, because an archive has no CMake package.
function(rally_check_rocksdb_header path)
  file(READ "${path}" text)
  set(numbers "")
  foreach(part IN ITEMS MAJOR MINOR PATCH)
    if(NOT text MATCHES "#define ROCKSDB_${part} +([0-9]+)")
      message(FATAL_ERROR "${path} does not define ROCKSDB_${part}. Install RocksDB's headers; see docs/reference/builds.md.")
    endif()
    list(APPEND numbers ${CMAKE_MATCH_1})
  endforeach()
  list(JOIN numbers . version)
  rally_check_rocksdb(${version})
endfunction()
