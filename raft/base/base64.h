// Base64 (RFC 4648), for bytes in JSON, for logins and for tokens.
#pragma once

#include <optional>
#include <string>
#include <string_view>

namespace rallypoint {

/// Writes the standard alphabet, with padding.
void append_base64(std::string& out, std::string_view bytes);
/// Reads both alphabets, padded or not. It skips line breaks, as Go does, because many encoders write them.
std::optional<std::string> from_base64(std::string text);

/// Writes the alphabet for URLs, without padding.
std::string to_base64url(std::string_view bytes);
/// Reads only what to_base64url() writes, so that a token has one spelling.
std::optional<std::string> from_base64url(std::string_view text);

}  // namespace rallypoint
