#include "client/cli/table.h"

#include <algorithm>

#include "raft/base/visible_text.h"

namespace rallypoint::client::cli {
namespace {

/// A last column of sentences is wrapped if it gets this much room, and moved to the next table if not.
constexpr size_t kWrappedColumnWidthMin = 20;

std::vector<size_t> widths(const Table& table) {
  std::vector<size_t> all(table.head.size());
  for (size_t i = 0; i < all.size(); ++i) {
    all[i] = width_of(table.head[i]);
    for (const auto& row : table.rows) all[i] = std::max(all[i], width_of(row[i]));
  }
  return all;
}

std::string draw_framed(const Table& table) {
  const std::vector<size_t> width = widths(table);
  std::string line = "+";
  for (const size_t w : width) line += std::string(w + 2, '-') + "+";
  line += '\n';
  std::string out = line + "|";
  for (size_t i = 0; i < width.size(); ++i) {
    const size_t room = width[i] - width_of(table.head[i]);
    out += ' ' + std::string(room / 2, ' ') + table.head[i] + std::string(room - room / 2, ' ') + " |";
  }
  out += '\n' + line;
  for (const auto& row : table.rows) {
    out += '|';
    for (size_t i = 0; i < width.size(); ++i)
      out += ' ' + std::string(width[i] - width_of(row[i]), ' ') + row[i] + " |";
    out += '\n';
  }
  return out + line;
}

std::string draw_columns(const Table& table) {
  const std::vector<size_t> width = widths(table);
  std::string out;
  const auto add = [&](const std::vector<std::string>& row) {
    std::string line;
    for (size_t i = 0; i < width.size(); ++i)
      line += row[i] + std::string(width[i] - width_of(row[i]) + 2, ' ');
    line.erase(line.find_last_not_of(' ') + 1);
    out += line + '\n';
  };
  add(table.head);
  for (const auto& row : table.rows) add(row);
  return out;
}

struct TableStyle {
  std::string (*draw)(const Table&);
  size_t gap;    ///< The width between two columns.
  size_t edges;  ///< The width of the left and right border together.
};

struct ColumnSlot {
  size_t index;
  size_t width;
};

/// Returns the table of the given columns. A cell that is too wide continues in additional rows.
Table select_columns(const Table& table, const std::vector<ColumnSlot>& slots) {
  Table part;
  for (const ColumnSlot& slot : slots) part.head.emplace_back(truncated(table.head[slot.index], slot.width));
  for (const Words& row : table.rows) {
    const size_t first_row = part.rows.size();
    for (size_t column = 0; column < slots.size(); ++column) {
      const Words lines = wrap_lines(row[slots[column].index], slots[column].width);
      part.rows.resize(std::max(part.rows.size(), first_row + lines.size()), Words(slots.size()));
      for (size_t line = 0; line < lines.size(); ++line) part.rows[first_row + line][column] = lines[line];
    }
  }
  return part;
}

std::string draw_within(Table table, size_t width, const TableStyle& style) {
  for (Words& row : table.rows)
    for (std::string& cell : row) cell = visible(cell);
  const std::vector<size_t> wanted = widths(table);
  size_t total = style.edges;
  for (const size_t column : wanted) total += column + style.gap;
  if (total - style.gap <= width || width < style.edges + style.gap + 2) return style.draw(table);

  const ColumnSlot first{0, std::min(wanted[0], (width - style.edges - style.gap) / 2)};
  const size_t room = width - style.edges - first.width;
  const bool ends_with_sentences = std::any_of(table.rows.begin(), table.rows.end(), [](const Words& row) {
    return row.back().find(' ') != std::string::npos;
  });
  std::string text;
  std::vector<ColumnSlot> slots = {first};
  size_t left = room;
  for (size_t i = 1; i < wanted.size(); ++i) {
    const bool may_wrap = ends_with_sentences && i + 1 == wanted.size();
    const size_t needed = may_wrap ? std::min(wanted[i], kWrappedColumnWidthMin) : wanted[i];
    if (slots.size() > 1 && needed + style.gap > left) {
      text += style.draw(select_columns(table, slots)) + '\n';
      slots = {first};
      left = room;
    }
    slots.push_back({i, std::min(wanted[i], left - style.gap)});
    left -= slots.back().width + style.gap;
  }
  return text + style.draw(select_columns(table, slots));
}

}  // namespace

std::string framed(const Table& table, size_t width) {
  return draw_within(table, width, {draw_framed, 3, 4});
}

std::string columns(const Table& table, size_t width) {
  return draw_within(table, width, {draw_columns, 2, 0});
}

}  // namespace rallypoint::client::cli
