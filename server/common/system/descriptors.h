// Descriptors: the open files of this process. Main calls the first two functions before it opens any.
#pragma once

#include <cstdint>

namespace rallypoint::server {

/// Opens /dev/null as stdin, stdout and stderr where the parent process has closed them. Otherwise the next
/// files that are opened get these numbers, and what is printed or logged is written into them: into the log
/// of writes, or a saved snapshot.
void open_standard_descriptors();

/// Raises the limit of open files as far as this process may.
void raise_descriptor_limit();

/// Returns 0 without /proc. Any thread may call it.
uint64_t count_open_descriptors();

}  // namespace rallypoint::server
