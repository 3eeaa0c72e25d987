// What the targets share that hold several parsers. Small parsers share a target and its corpus,
// and the first byte of an input chooses among them.
#pragma once

#include <cstdint>
#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <initializer_list>
#include <string>
#include <string_view>
#include <vector>

#include "raft/base/check.h"

namespace rallypoint::fuzz {

using Parser = void (*)(std::string_view input);

/// Returns the result of LLVMFuzzerTestOneInput. Add a parser at the end, so that the corpus keeps its
/// meaning.
inline int run_chosen(const uint8_t* data, size_t size, std::initializer_list<Parser> parsers) {
  if (size == 0 || data[0] >= parsers.size()) return -1;  // libFuzzer does not keep the input.
  parsers.begin()[data[0]]({reinterpret_cast<const char*>(data) + 1, size - 1});
  return 0;
}

/// Splits an input at each "~~". Unlike a length, a separator stays right when a part grows. The result has
/// at least `count_min` parts.
inline std::vector<std::string> parts_of(std::string_view input, size_t count_min = 1) {
  constexpr std::string_view kSeparator = "~~";
  std::vector<std::string> parts;
  for (size_t end = 0; (end = input.find(kSeparator)) != std::string_view::npos;) {
    parts.emplace_back(input.substr(0, end));
    input.remove_prefix(end + kSeparator.size());
  }
  parts.emplace_back(input);
  if (parts.size() < count_min) parts.resize(count_min);
  return parts;
}

/// A temporary folder that lasts as long as the process.
inline const std::string& scratch_folder() {
  static const struct Folder {
    Folder() { RALLY_CHECK(::mkdtemp(path.data()) != nullptr, "path", path); }
    ~Folder() { std::filesystem::remove_all(path); }
    std::string path = std::filesystem::temp_directory_path() / "rallypoint-fuzz-XXXXXX";
  } folder;
  return folder.path;
}

/// Writes a file below scratch_folder(), and returns its path.
inline std::string scratch_file(const std::string& name, std::string_view content) {
  const std::filesystem::path path = std::filesystem::path(scratch_folder()) / name;
  std::filesystem::create_directories(path.parent_path());
  std::filesystem::remove(path);  // ext4 syncs a file that is truncated and written again.
  std::ofstream(path, std::ios::binary) << content;
  return path;
}

}  // namespace rallypoint::fuzz
