// Says in words how the rows that a scan has found differ from the stored tally. Pure.
#pragma once

#include <string>

#include "storage/mvcc/row_tally.h"

namespace rallypoint::mvcc {

/// Requires that the two differ.
inline std::string describe_difference(const RowTally& stored, const RowTally& found) {
  if (found.rows == stored.rows) return "its keys and values differ from those that were written";
  return "it should have " + std::to_string(stored.rows) + " versions of keys, but " +
         std::to_string(found.rows) + " were found";
}

}  // namespace rallypoint::mvcc
