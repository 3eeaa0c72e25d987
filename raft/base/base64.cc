#include "raft/base/base64.h"

#include <openssl/evp.h>

#include <algorithm>

namespace rallypoint {

void append_base64(std::string& out, std::string_view bytes) {
  const size_t before = out.size();
  out.resize(before + (bytes.size() + 2) / 3 * 4 + 1);  // OpenSSL ends its output with a zero.
  const int length =
      EVP_EncodeBlock(reinterpret_cast<unsigned char*>(out.data() + before),
                      reinterpret_cast<const unsigned char*>(bytes.data()), static_cast<int>(bytes.size()));
  out.resize(before + static_cast<size_t>(length));
}

std::optional<std::string> from_base64(std::string text) {
  std::erase_if(text, [](char c) { return c == '\n' || c == '\r'; });
  for (int i = 0; i < 2 && text.ends_with('='); ++i) text.pop_back();
  for (char& c : text) {
    if (c <= ' ' || c == '=') return std::nullopt;  // OpenSSL would skip some of these, or read them as zero.
    if (c == '-') c = '+';
    if (c == '_') c = '/';
  }
  if (text.size() % 4 == 1) return std::nullopt;
  const size_t size = text.size() * 3 / 4;
  text.append((4 - text.size() % 4) % 4, 'A');
  std::string bytes(text.size() / 4 * 3, '\0');
  const int length =
      EVP_DecodeBlock(reinterpret_cast<unsigned char*>(bytes.data()),
                      reinterpret_cast<const unsigned char*>(text.data()), static_cast<int>(text.size()));
  if (length != static_cast<int>(bytes.size())) return std::nullopt;
  bytes.resize(size);
  return bytes;
}

std::string to_base64url(std::string_view bytes) {
  std::string text;
  append_base64(text, bytes);
  std::erase(text, '=');
  std::ranges::replace(text, '+', '-');
  std::ranges::replace(text, '/', '_');
  return text;
}

std::optional<std::string> from_base64url(std::string_view text) {
  std::optional<std::string> bytes = from_base64(std::string(text));
  return bytes && to_base64url(*bytes) == text ? bytes : std::nullopt;
}

}  // namespace rallypoint
