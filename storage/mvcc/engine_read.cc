#include "storage/mvcc/engine_read.h"

#include <algorithm>

#include "storage/mvcc/row.h"

namespace rallypoint::mvcc {

Status RowLoad::read(const storage::Engine& engine) {
  RALLY_RETURN_IF_ERROR(Pieces::load(engine, rows_));
  for (const Copy& copy : std::exchange(copies_, {}))
    std::ranges::copy(rows_[copy.row].bytes.view(), copy.buffer->data() + copy.offset);
  if (!take_) rows_ = std::vector<Pieces::Row>();
  return Status::ok();
}

void RowLoad::finish() {
  EngineRead::finish();
  pin_.reset();
  if (!status().is_ok()) rows_.clear();
  if (take_) std::exchange(take_, nullptr)(std::move(rows_));
}

Status HistoryLoad::read(const storage::Engine& engine) {
  Status damage;
  const auto visit = [&](std::string_view key, std::string_view value) {
    Result<Event> event = parse_event(key, value);
    damage = event.status();
    if (!damage.is_ok()) return false;
    if (history_.bytes > bytes_max_) {
      history_.end = event->revision;
      return false;
    }
    history_.bytes += LoadedHistory::bytes_of(*event);
    history_.events.push_back(std::move(*event));
    return true;
  };
  const Revision& from = history_.from;
  RALLY_RETURN_IF_ERROR(
      engine.scan(rows_from(from.main, from.sub), rows_from(until_.main, until_.sub), visit));
  return damage;
}

}  // namespace rallypoint::mvcc
