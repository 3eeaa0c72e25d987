// VisibleStream: the standard output and error of every command. It escapes what a terminal would execute
// (raft/base/visible_text.h), so a command cannot forget that. It cannot tell a name's line feed from the
// command's own; tables, shown() and visible() escape those.
//
// It has no buffer, so its output stays in order with that of raw(). One write must hold whole characters.
#pragma once

#include <ostream>
#include <streambuf>

namespace rallypoint::client::cli {

class VisibleStream final : private std::streambuf, public std::ostream {
 public:
  explicit VisibleStream(std::ostream& target) : std::ostream(this), target_(target) {}
  [[nodiscard]] std::ostream& target() const { return target_; }

 private:
  std::streamsize xsputn(const char* bytes, std::streamsize count) override;
  int overflow(int byte) override;
  int sync() override;

  std::ostream& target_;
};

/// Returns the stream that escapes nothing: for values, backups and the command's own control sequences.
std::ostream& raw(std::ostream& out);

}  // namespace rallypoint::client::cli
