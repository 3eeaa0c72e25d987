// Reads and writes the integers of rows, files and protocols. The type says how many bytes a number has.
// Keys of rows are big-endian, so that they sort as their numbers do. Readers require enough bytes.
#pragma once

#include <array>
#include <boost/endian/conversion.hpp>
#include <cstddef>
#include <string>
#include <string_view>

namespace rallypoint {

template <class Number>
void store_little_endian(char* to, Number number) {
  boost::endian::endian_store<Number, sizeof number, boost::endian::order::little>(
      reinterpret_cast<unsigned char*>(to), number);
}

template <class Number>
void append_little_endian(std::string& out, Number number) {
  std::array<char, sizeof number> bytes;
  store_little_endian(bytes.data(), number);
  out.append(bytes.data(), bytes.size());
}

template <class Number>
void append_big_endian(std::string& out, Number number) {
  append_little_endian(out, boost::endian::endian_reverse(number));
}

template <class Number>
Number little_endian_at(std::string_view bytes, size_t offset = 0) {
  return boost::endian::endian_load<Number, sizeof(Number), boost::endian::order::little>(
      reinterpret_cast<const unsigned char*>(bytes.data()) + offset);
}

template <class Number>
Number big_endian_at(std::string_view bytes, size_t offset = 0) {
  return boost::endian::endian_reverse(little_endian_at<Number>(bytes, offset));
}

}  // namespace rallypoint
