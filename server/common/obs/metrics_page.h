// MetricsPage: appends lines in Prometheus' text format 0.0.4 to a string that the caller owns. All values of
// a name must follow its describe() without another name between them.
#pragma once

#include <charconv>
#include <cstdio>
#include <string>
#include <string_view>

#include "server/common/obs/histogram.h"

namespace rallypoint::server {

/// Returns name="value". The value must be valid UTF-8.
///
/// A terminal executes control characters, and the format can escape only the line feed. So the others become
/// the text \xNN. A backslash before an x does so too, which keeps different values different.
/// client/python/rallypoint/_job_pages.py has the same rule.
inline std::string metric_label(std::string_view name, std::string_view value) {
  constexpr std::string_view kDigits = "0123456789abcdef";
  std::string label = std::string(name) + "=\"";
  while (!value.empty()) {
    // UTF-8 encodes the controls from U+0080 to U+009F as the byte C2 and their number.
    const bool is_c1 = value.size() > 1 && value[0] == '\xc2' && static_cast<unsigned char>(value[1]) < 0xa0;
    if (is_c1) value.remove_prefix(1);
    const auto byte = static_cast<unsigned char>(value[0]);
    if (byte == '\n')
      label += "\\n";
    else if (is_c1 || byte < 0x20 || byte == 0x7f || value.starts_with("\\x"))
      label += {'\\', '\\', 'x', kDigits[byte / 16], kDigits[byte % 16]};
    else if (byte == '\\' || byte == '"')
      label += {'\\', value[0]};
    else
      label += value[0];
    value.remove_prefix(1);
  }
  return label + '"';
}

class MetricsPage {
 public:
  explicit MetricsPage(std::string& out) : out_(out) {}

  void describe(std::string_view name, std::string_view type, std::string_view help) {
    line("# HELP ", name, " ", help);
    line("# TYPE ", name, " ", type);
  }
  void value(std::string_view name, double number, std::string_view labels = "") {
    char text[40];
    line(name, labels, " ", std::string_view(text, std::to_chars(text, text + sizeof text, number).ptr));
  }
  void gauge(std::string_view name, double number, std::string_view help) {
    describe(name, "gauge", help);
    value(name, number);
  }
  void counter(std::string_view name, double number, std::string_view help) {
    describe(name, "counter", help);
    value(name, number);
  }
  /// `labels`: without braces, e.g. `To="1f"`; may be empty. Behind its describe().
  void histogram(const std::string& name, const Histogram::Picture& picture, const std::string& labels = "") {
    const std::string comma = labels.empty() ? "" : labels + ",";
    uint64_t below = 0;
    for (size_t i = 0; i < picture.counts.size(); ++i) {
      below += picture.counts[i];
      char bound[32];
      std::snprintf(bound, sizeof bound, "%g", double(Histogram::bound(i).us) / 1e6);
      value(name + "_bucket", double(below),
            "{" + comma + "le=\"" + (i < Histogram::kBounds ? bound : "+Inf") + "\"}");
    }
    const std::string braced = labels.empty() ? "" : "{" + labels + "}";
    value(name + "_sum", double(picture.sum_us) / 1e6, braced);
    value(name + "_count", double(below), braced);
  }

 private:
  template <class... Parts>
  void line(const Parts&... parts) {
    ((out_ += parts), ...);
    out_ += '\n';
  }
  std::string& out_;
};

}  // namespace rallypoint::server
