// Listing: a response that consists mostly of the rows of a job, such as the reports of all its workers.
// It shares the rows with the job, so it is cheap to make, and it can be encoded in slices while the job
// changes. The job must change its rows only through edit_row().
//
// Pure; single-threaded.
#pragma once

#include <google/protobuf/message_lite.h>

#include <cstddef>
#include <deque>
#include <memory>
#include <string>
#include <utility>

namespace rallypoint::rendezvous {

class Listing {
 public:
  /// `rest` has the encoded fields that follow the rows. Without rows, it is the whole response.
  explicit Listing(std::string rest = {}) : rest_(std::move(rest)), bytes_held_(rest_.size()) {}

  /// Appends a row to field 1 of the response. `payload_bytes` is the size of its strings.
  void add(std::shared_ptr<const google::protobuf::MessageLite> row, size_t payload_bytes);
  /// Encodes the next `bytes` of the response, and the remainder of the last row.
  std::string take(size_t bytes = SIZE_MAX);
  [[nodiscard]] bool is_empty() const { return rows_.empty() && rest_.empty(); }
  /// The memory that the listing would keep alive if the job replaced all its rows.
  [[nodiscard]] size_t bytes_held() const { return bytes_held_; }

 private:
  struct Row {
    std::shared_ptr<const google::protobuf::MessageLite> message;
    size_t bytes = 0;
  };
  std::deque<Row> rows_;
  std::string rest_;
  size_t rest_taken_ = 0;
  size_t bytes_held_;
};

/// Returns the row for writing. Creates it if it is null, and copies it if a listing still needs it.
template <class Message>
Message& edit_row(std::shared_ptr<Message>& row) {
  if (row == nullptr) row = std::make_shared<Message>();
  if (row.use_count() > 1) row = std::make_shared<Message>(*row);
  return *row;
}

}  // namespace rallypoint::rendezvous
