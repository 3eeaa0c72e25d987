#include "server/lifecycle/directory/crash_notes.h"

#include <charconv>
#include <cstring>
#include <vector>

namespace rallypoint::server {
namespace {

constexpr int kNotesOfLeftOutStep = 2;

template <class Number>
bool parse_whole_number(std::string_view text, Number& number) {
  const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), number);
  return error == std::errc() && end == text.data() + text.size();
}

Result<std::vector<CrashNote>> read_notes(storage::FileSystem& fs, const std::string& path) {
  std::vector<CrashNote> notes;
  const auto exists = fs.exists(path);
  if (!exists.is_ok()) return exists.status();
  if (!*exists) return notes;
  const auto file = fs.open(path, storage::FileSystem::Mode::kRead);
  if (!file.is_ok()) return file.status();
  const auto size = (*file)->size();
  if (!size.is_ok()) return size.status();
  const auto bytes = (*file)->read_at(0, *size);
  if (!bytes.is_ok()) return bytes.status();
  CrashNoteHead head;
  for (std::string_view rest = *bytes; rest.size() >= sizeof head;) {
    std::memcpy(&head, rest.data(), sizeof head);
    rest.remove_prefix(sizeof head);
    // The last command may be cut.
    notes.push_back({{head.entry, head.step}, std::string(rest.substr(0, head.size))});
    rest.remove_prefix(notes.back().command.size());
  }
  return notes;
}

}  // namespace

std::optional<LogStep> LogStep::parse(std::string_view text) {
  const size_t dot = text.find('.');
  LogStep parsed;
  if (dot == std::string_view::npos || !parse_whole_number(text.substr(0, dot), parsed.entry) ||
      !parse_whole_number(text.substr(dot + 1), parsed.step))
    return std::nullopt;
  return parsed;
}

Result<CrashNotes> read_crash_notes(storage::FileSystem& fs, const std::string& data_dir) {
  const auto crashes = read_notes(fs, data_dir + "/" + kLeftOutFile);
  if (!crashes.is_ok()) return crashes.status();
  const auto last = read_notes(fs, data_dir + "/" + kLastCrashFile);
  if (!last.is_ok()) return last.status();
  CrashNotes notes;
  // The rest of a longer, earlier note may follow it.
  if (!last->empty()) notes.last_crash = last->front();
  std::map<LogStep, int> counts;
  for (const CrashNote& note : *crashes)
    if (++counts[note.at] == kNotesOfLeftOutStep) notes.left_out[note.at] = note.command;
  return notes;
}

Status add_left_out_step(storage::FileSystem& fs, const std::string& data_dir, const CrashNote& note) {
  const std::string path = data_dir + "/" + kLeftOutFile;
  auto notes = read_notes(fs, path);
  if (!notes.is_ok()) return notes.status();
  notes->insert(notes->end(), kNotesOfLeftOutStep, note);
  std::string bytes;
  for (const CrashNote& each : *notes) {
    const CrashNoteHead head{each.at.entry, each.at.step, static_cast<uint32_t>(each.command.size())};
    bytes.append(reinterpret_cast<const char*>(&head), sizeof head).append(each.command);
  }
  // The file is not replaced, so that it keeps its owner if root runs the command. Whole notes stay as they
  // are.
  const auto file = fs.open(path, storage::FileSystem::Mode::kCreateOrOpen);
  if (!file.is_ok()) return file.status();
  RALLY_RETURN_IF_ERROR((*file)->write_at(0, bytes));
  RALLY_RETURN_IF_ERROR((*file)->sync());
  return fs.sync_directory(data_dir);
}

}  // namespace rallypoint::server
