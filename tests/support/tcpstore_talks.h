// What workers say to a TCPStore port before they disappear (vanishing_clients.h): to a member's, and to an
// agent's.
#pragma once

#include <string>
#include <vector>

#include "tests/support/vanishing_clients.h"

namespace rallypoint::server {

/// `old_port`: one that speaks the dialect of torch 2.1; 0 = there is none.
inline std::vector<Talk> tcpstore_talks(uint16_t port, uint16_t old_port) {
  const auto number = [](uint64_t value) { return std::string(reinterpret_cast<const char*>(&value), 8); };
  const auto text = [&](const std::string& value) { return number(value.size()) + value; };
  const std::string hello("\x00\xce\xf7\x85\x3c", 5), one(number(1));
  const std::string large(1'100'000, 'v');
  const std::string get_large = "\x03" + text("large");
  std::vector<Talk> talks = {
      {"a value, a sum, a look", port,
       hello + "\x01" + text("k") + text("value") + "\x03" + text("k") + "\x04" + text("n") + one + "\x05" +
           one + text("none"),
       "value"},
      {"an addition to a text", port, hello + "\x01" + text("t") + text("text") + "\x04" + text("t") + one,
       ""},
      {"a wait", port, hello + "\x06" + one + text("w"), std::string(1, '\0'), true, 1},
      {"a wait that is given up", port, hello + "\x06" + one + text("never") + "\x0c\x07", "\1"},
      {"a barrier that others do not reach", port, hello + "\x12" + text("b") + number(1'000'000), "", true},
      {"a queue", port, hello + "\x0e" + text("q") + text("item") + "\x0f" + text("q"), "item"},
      {"many at once", port,
       hello + "\x0b" + number(2) + text("a") + text("1") + text("b") + text("2") + "\x0a" + number(2) +
           text("a") + text("b") +
           "\x0d"
           "ping",
       "ping"},
      {"an unknown operation", port, hello + "\x63", ""},
      {"HTTP", port, "GET / HTTP/1.1\r\n\r\n", ""},
      {"a large value", port, hello + "\x01" + text("large") + text(large) + "\x05" + one + text("large"),
       std::string(1, '\0')},
      {"more than the sockets take", port,
       hello + "\x01" + text("large") + text(large) + get_large + get_large + get_large + get_large, "vvvv"},
      {"TLS", port, "\x16\x03\x01", std::string("\x15\x03\x03\x00\x02\x02\x46", 7)},
  };
  if (old_port != 0)
    talks.push_back({"an old client's message that may go on", old_port, "\x08" + text("k"), "", true});
  return talks;
}

}  // namespace rallypoint::server
