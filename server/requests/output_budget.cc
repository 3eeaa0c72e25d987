#include "server/requests/output_budget.h"

#include <algorithm>
#include <map>
#include <mutex>
#include <string_view>

namespace rallypoint::server {

struct OutputBudget::Counts {
  Limits limits;
  std::mutex mutex;
  std::map<ConnectionKey, size_t> by_connection;  ///< has no zeros
  size_t total = 0;

  void change(const ConnectionKey& connection, size_t added, size_t removed) {
    const std::lock_guard lock(mutex);
    size_t& bytes = by_connection[connection];
    total -= std::min(bytes, limits.connection_bytes_max);
    bytes = bytes + added - removed;
    total += std::min(bytes, limits.connection_bytes_max);
    if (bytes == 0) by_connection.erase(connection);
  }
};

class OutputBudget::Counted {
 public:
  Counted(std::shared_ptr<Counts> counts, const Call& call, Bytes message)
      : counts_(std::move(counts)), connection_(connection_of(call)), message_(std::move(message)) {
    counts_->change(connection_, message_.size(), 0);
  }
  ~Counted() { counts_->change(connection_, 0, message_.size()); }
  Counted(const Counted&) = delete;
  Counted& operator=(const Counted&) = delete;

 private:
  std::shared_ptr<Counts> counts_;
  ConnectionKey connection_;
  Bytes message_;
};

OutputBudget::OutputBudget(const Limits& limits) : counts_(std::make_shared<Counts>()) {
  counts_->limits = limits;
}

bool OutputBudget::has_room(const Call& call, size_t being_built) const {
  const std::lock_guard lock(counts_->mutex);
  const Limits& limits = counts_->limits;
  const auto it = counts_->by_connection.find(connection_of(call));
  const size_t unsent = it == counts_->by_connection.end() ? 0 : it->second;
  const size_t reserve = unsent + being_built < limits.light_connection_bytes ? limits.reserve_bytes : 0;
  return unsent < limits.connection_bytes_max && counts_->total < limits.total_bytes_max + reserve;
}

Bytes OutputBudget::count(const Call& call, Bytes message) {
  if (message.size() < kCountedBytesMin) return message;
  const std::string_view view = message.view();
  return Bytes::sharing(std::make_shared<Counted>(counts_, call, std::move(message)), view);
}

}  // namespace rallypoint::server
