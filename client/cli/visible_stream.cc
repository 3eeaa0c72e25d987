#include "client/cli/visible_stream.h"

#include <cstdio>

#include "raft/base/visible_text.h"

namespace rallypoint::client::cli {

std::streamsize VisibleStream::xsputn(const char* bytes, std::streamsize count) {
  target_ << visible_lines({bytes, static_cast<size_t>(count)});
  return target_.good() ? count : 0;
}

int VisibleStream::overflow(int byte) {
  const auto character = static_cast<char>(byte);
  return byte == EOF || xsputn(&character, 1) == 1 ? 0 : EOF;
}

int VisibleStream::sync() {
  return target_.flush().good() ? 0 : -1;
}

std::ostream& raw(std::ostream& out) {
  const auto* escaping = dynamic_cast<VisibleStream*>(&out);
  return escaping != nullptr ? escaping->target() : out;
}

}  // namespace rallypoint::client::cli
