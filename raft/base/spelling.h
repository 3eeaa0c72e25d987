// Tells whether a name that somebody has typed is a slip for a known one. The server and the command line
// share these functions, so both refuse the same mistakes. Pure.
#pragma once

#include <algorithm>
#include <cctype>
#include <string>
#include <string_view>
#include <vector>

namespace rallypoint::spelling {

/// Counts the added, lost and replaced characters. Two swapped neighbours count as one change.
inline size_t edit_distance(std::string_view a, std::string_view b) {
  std::vector<size_t> row(b.size() + 1), above = row, second_above = row;
  for (size_t j = 0; j <= b.size(); ++j) row[j] = j;
  for (size_t i = 1; i <= a.size(); ++i) {
    second_above.swap(above);
    above.swap(row);
    row[0] = i;
    for (size_t j = 1; j <= b.size(); ++j) {
      row[j] = std::min({above[j - 1] + (a[i - 1] != b[j - 1]), above[j] + 1, row[j - 1] + 1});
      if (i > 1 && j > 1 && a[i - 1] == b[j - 2] && a[i - 2] == b[j - 1])
        row[j] = std::min(row[j], second_above[j - 2] + 1);
    }
  }
  return row[b.size()];
}

/// Returns the letters and digits of a name, in lower case.
inline std::string letters_of(std::string_view name) {
  std::string letters;
  for (const unsigned char c : name)
    if (std::isalnum(c) != 0) letters += static_cast<char>(std::tolower(c));
  return letters;
}

/// Takes two results of letters_of(). A short name with one more letter is often another word, as "cores" is
/// beside "cors", and so is any other word of three letters.
inline bool is_slip_for(std::string_view typed, std::string_view known) {
  const size_t typos_max = known.size() >= 11 ? 2 : known.size() >= 4 ? 1 : 0;
  const size_t longest = known.size() + (known.size() >= 7 ? typos_max : 0);
  return typed.size() <= longest && typed.size() + typos_max >= known.size() &&
         edit_distance(typed, known) <= typos_max;
}

}  // namespace rallypoint::spelling
