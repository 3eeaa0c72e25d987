// The files of the web console, which the build embeds in the binary (server/clients/console/bundle.cmake).
#pragma once

#include <string_view>
#include <vector>

namespace rallypoint::server {

struct ConsoleFile {
  std::string_view name;
  std::string_view content_type;
  std::string_view plain;
  std::string_view gzipped;
};

/// Returns nothing in a build without the console.
std::vector<ConsoleFile> console_files();

}  // namespace rallypoint::server
