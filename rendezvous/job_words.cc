#include "rendezvous/job_words.h"

#include <algorithm>
#include <array>
#include <cstdio>

namespace rallypoint::rendezvous {

std::string span_text(int64_t us) {
  const int64_t seconds = (std::max<int64_t>(us, 0) + 500'000) / 1'000'000;
  const auto in = [&](int64_t unit) { return std::to_string((seconds + unit / 2) / unit); };
  if (seconds < 100) return in(1) + " s";
  if (seconds < 6000 && seconds != 3600) return in(60) + " min";
  return seconds < int64_t{72} * 3600 ? in(3600) + " h" : in(86'400) + " d";
}

std::string count_text(uint64_t count, std::string_view noun) {
  return std::to_string(count) + ' ' + std::string(noun) + (count == 1 ? "" : "s");
}

std::string rate_text(double rate) {
  std::array<char, 48> text{};
  std::snprintf(text.data(), text.size(), rate >= 10 ? "%.0f" : "%.2g", rate);
  return text.data();
}

bool contains_in_any_case(std::string_view text, std::string_view part) {
  const auto lower = [](char c) { return c >= 'A' && c <= 'Z' ? static_cast<char>(c - 'A' + 'a') : c; };
  return part.empty() || !std::ranges::search(text, part, {}, lower, lower).empty();
}

void add_clause(std::string& text, std::string_view clause) {
  if (!text.empty() && !clause.empty()) text += "; ";
  text += clause;
}

void NameList::add(std::string_view name) {
  if (++count_ > kShownMax) return;
  if (count_ > 1) shown_ += ", ";
  shown_ += shortened(name, 64);
}

std::string NameList::text() const {
  return count_ <= kShownMax ? shown_ : shown_ + " and " + std::to_string(count_ - kShownMax) + " more";
}

}  // namespace rallypoint::rendezvous
