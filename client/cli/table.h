// Formats tables. With a width of 0, which is used for pipes and files, each row is one line.
// Otherwise no line is longer than the width and nothing is left out: long cells are wrapped, and columns
// that do not fit continue in another table that repeats the first column.
#pragma once

#include <string>
#include <vector>

#include "client/cli/text.h"

namespace rallypoint::client::cli {

struct Table {
  Words head;
  std::vector<Words> rows;  ///< Each has as many cells as `head`.
};

/// etcdctl's style: a frame, centered headings and right-aligned cells.
std::string framed(const Table& table, size_t width = 0);
/// Left-aligned columns that are two blanks apart.
std::string columns(const Table& table, size_t width = 0);

}  // namespace rallypoint::client::cli
