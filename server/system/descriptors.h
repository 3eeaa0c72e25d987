// Descriptors: what the process does about its open files before it opens any. Called by main alone, on its
// thread.
#pragma once

#include <cstdint>

namespace rallypoint::server {

/// Opens /dev/null as stdin, stdout and stderr where the parent process has closed them. Otherwise the next
/// files that are opened get these numbers, and what is printed or logged is written into them: into the log
/// of writes, or a saved snapshot.
void open_standard_descriptors();

/// Raises the limit of open files as far as this process may.
void raise_descriptor_limit();

}  // namespace rallypoint::server
