// Compares peer URLs as far as that is possible without a name lookup. A text that is no URL of the form
// SCHEME://HOST:PORT is equal only to itself.
#pragma once

#include <string>
#include <string_view>

namespace rallypoint::url_text {

/// Gives all spellings of a URL the same text: case, a final dot or slash, zeros before the port, and the
/// forms of an IPv6 address do not matter.
std::string canonical(std::string_view url);
/// True if the host is an IP address.
bool is_numeric(std::string_view url);
/// True for localhost and the loopback addresses. An IPv6 address has no brackets here.
bool is_loopback_host(std::string_view host);
/// True if other machines cannot reach the URL: loopback, a wildcard address or a Unix socket.
bool is_local(std::string_view url);

}  // namespace rallypoint::url_text
