# Writes the definitions of build_info.h. Each build runs this, and the file changes only if the commit has changed.
#   cmake -DSOURCE=FOLDER -DOUTPUT=FILE -P build_info.cmake
cmake_minimum_required(VERSION 4.4)

set(commit unknown)
# Without this condition, an unpacked archive would get the commit of any repository around it.
if(EXISTS "${SOURCE}/.git")
  execute_process(COMMAND git rev-parse --short=12 HEAD WORKING_DIRECTORY "${SOURCE}"
    RESULT_VARIABLE failure OUTPUT_VARIABLE head OUTPUT_STRIP_TRAILING_WHITESPACE ERROR_QUIET)
  if(failure EQUAL 0)
    set(commit ${head})
    execute_process(COMMAND git --no-optional-locks status --porcelain --untracked-files=no WORKING_DIRECTORY "${SOURCE}"
      OUTPUT_VARIABLE changes ERROR_QUIET)
    if(changes)
      string(APPEND commit -dirty)
    endif()
  endif()
endif()

file(CONFIGURE OUTPUT "${OUTPUT}" @ONLY CONTENT [[
#include "server/common/system/build_info.h"

#include <openssl/crypto.h>
#include <rocksdb/version.h>

namespace rallypoint::server {

const char* build_commit() { return "@commit@"; }
const char* linked_openssl_version() { return OpenSSL_version(OPENSSL_VERSION_STRING); }
const char* linked_rocksdb_version() {
  static const std::string version = rocksdb::GetRocksVersionAsString();
  return version.c_str();
}

}  // namespace rallypoint::server
]])
