#include "storage/watch/response.h"

#include <algorithm>

#include "raft/base/yield.h"

namespace rallypoint::watch {

namespace wire = mvcc::wire;

std::string response_head(const mvcc::HeaderInfo& header, int64_t revision) {
  std::string inner;
  wire::append_number(inner, 1, static_cast<int64_t>(header.cluster_id));
  wire::append_number(inner, 2, static_cast<int64_t>(header.member_id));
  wire::append_number(inner, 3, revision);
  wire::append_number(inner, 4, static_cast<int64_t>(header.raft_term));
  std::string out;
  wire::append_message(out, 1, inner);
  return out;
}

Result<Encoder::Field> Encoder::get(uint32_t event, bool prev_kv) {
  Field field{event, false, (events_[event].is_delete ? 2 : 0) + wire::message_size(2, events_[event].kv.size())};
  if (!prev_kv) return field;
  previous_.resize(events_.size());
  if (!previous_[event].is_looked_up) RALLY_RETURN_IF_ERROR(look_up_previous(event));
  if (const auto& row = previous_[event].row) {
    field.has_previous = true;
    field.inner_bytes += wire::message_size(3, row->size);
  }
  return field;
}

Status Encoder::look_up_previous(uint32_t event) {
  std::optional<mvcc::Pieces::Row>& row = previous_[event].row = keyspace_.previous_of(events_[event]);
  if (row && row->bytes.empty()) {
    const auto earlier = std::ranges::lower_bound(events_, row->revision, {}, &mvcc::Event::revision);
    if (earlier->revision == row->revision) {
      row->bytes = earlier->kv;
    } else if (!has_worker_) {
      const auto pair = keyspace_.pair_at(events_[event].key.view(), row->revision);
      if (!pair.is_ok()) return pair.status();
      row->bytes = pair->value_or(Bytes());
    }
  }
  previous_[event].is_looked_up = true;
  return Status::ok();
}

Response Encoder::encode(std::string head, std::span<const Field> fields, size_t bytes) {
  const auto out = std::make_shared<std::string>(std::move(head));
  out->reserve(out->size() + bytes);
  bool has_gaps = false;
  for (const Field& field : fields) {
    yield_point();
    wire::append_varint(*out, kEvents << 3 | 2);
    wire::append_varint(*out, field.inner_bytes);
    wire::append_number(*out, 1, events_[field.event].is_delete ? 1 : 0);
    wire::append_message(*out, 2, events_[field.event].kv.view());
    if (!field.has_previous) continue;
    Previous& previous = previous_[field.event];
    const mvcc::Pieces::Row& row = previous.row.value();
    if (!row.bytes.empty()) {
      wire::append_message(*out, 3, row.bytes.view());
      continue;
    }
    if (load_ == nullptr) load_ = keyspace_.open_load(events_.front().revision.main - 1);
    if (!previous.number) previous.number = load_->add(row);
    *out += wire::message_prefix(3, row.size);
    load_->copy_to(*previous.number, out, out->size());
    out->resize(out->size() + row.size);
    has_gaps = true;
  }
  return {Bytes::sharing(out, *out), has_gaps ? load_ : nullptr};
}

std::vector<Response> Encoder::responses_of(const mvcc::HeaderInfo& header, const std::vector<Field>& fields, int64_t upto, bool fragment, size_t bytes_max) {
  std::vector<Response> responses;
  const auto revision_of = [&](size_t i) { return events_[fields[i].event].revision.main; };
  const auto emit = [&](size_t from, size_t to, int64_t revision, bool more_of_it, size_t bytes) {
    std::string head = response_head(header, revision);
    wire::append_bool(head, kFragment, more_of_it);
    responses.push_back(encode(std::move(head), std::span(fields).subspan(from, to - from), bytes));
  };
  size_t from = 0;   // of the response in the making
  size_t bytes = 0;  // of its events
  const auto emit_whole = [&](size_t to) {
    if (to > from) emit(from, to, to == fields.size() ? upto : revision_of(to - 1), false, bytes);
    from = to;
    bytes = 0;
  };
  for (size_t begin = 0, end = 0; begin < fields.size(); begin = end) {
    size_t of_revision = 0;
    for (end = begin; end < fields.size() && revision_of(end) == revision_of(begin); ++end) of_revision += fields[end].size();
    if (bytes + of_revision > bytes_max) emit_whole(begin);
    if (of_revision <= bytes_max || !fragment) {
      bytes += of_revision;
      continue;
    }
    const int64_t revision = end == fields.size() ? upto : revision_of(begin);
    for (size_t i = begin; i < end; ++i) {
      if (i > from && bytes + fields[i].size() > bytes_max) {
        emit(from, i, revision, true, bytes);
        from = i;
        bytes = 0;
      }
      bytes += fields[i].size();
    }
    emit(from, end, revision, false, bytes);
    from = end;
    bytes = 0;
  }
  emit_whole(fields.size());
  return responses;
}

}  // namespace rallypoint::watch
