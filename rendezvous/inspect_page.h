// InspectPage: the limits of one answer of the service Inspect (rendezvous/inspect.proto). Pure.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>

#include <boost/locale/encoding_utf.hpp>

namespace rallypoint::rendezvous {

class InspectPage {
 public:
  static constexpr size_t kRowsMax = 200;

  /// `limit` is that of the request.
  explicit InspectPage(uint32_t limit)
      : rows_max_(limit == 0 ? kRowsMax : std::min<size_t>(limit, kRowsMax)) {}

  [[nodiscard]] size_t rows_max() const { return rows_max_; }
  /// Counts a row of at most this size in JSON, or returns false if it does not fit. The first row always
  /// fits.
  bool add(size_t json_bytes) {
    if (rows_ == rows_max_ || (rows_ > 0 && bytes_ + json_bytes > kJsonBytesMax)) return false;
    ++rows_;
    bytes_ += json_bytes;
    return true;
  }

  /// Upper bounds of the size of a field's value in JSON.
  static size_t json_size_of_bytes(std::string_view bytes) { return bytes.size() / 3 * 4 + 4; }
  static size_t json_size_of_string(std::string_view text) { return 6 * text.size(); }

 private:
  /// The rest of the 100 kB is for the fields beside the rows.
  static constexpr size_t kJsonBytesMax = 85'000;

  const size_t rows_max_;
  size_t rows_ = 0;
  size_t bytes_ = 0;
};

/// Leaves out what is not UTF-8. Protobuf refuses such strings, and names may be any bytes.
inline std::string valid_utf8(std::string_view bytes) {
  return boost::locale::conv::utf_to_utf<char>(bytes.data(), bytes.data() + bytes.size());
}

}  // namespace rallypoint::rendezvous
