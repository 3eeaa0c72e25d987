// FakeBackend: the node as the HTTP tests need it. It keeps every request until a test answers it, or answers writes
// and reads at once when `answer_at_once` is set. Thread safe; waiting has a deadline, so a lost request is a failure
// and not a hang.
#pragma once

#include <atomic>
#include <chrono>
#include <condition_variable>
#include <deque>
#include <mutex>
#include <optional>

#include "server/common/protocol/api.h"

namespace rallypoint::server {

inline constexpr std::chrono::seconds kTestDeadline{10};

class FakeBackend final : public Backend {
 public:
  FakeBackend();
  ~FakeBackend() override;

  void submit(std::vector<Request>&& requests) override;
  ClusterView cluster_view() const override;
  uint64_t cluster_id() const override { return view.cluster_id; }
  bool is_catching_up() const override { return joining; }
  ServiceState service_state() const override;
  void stand_still();
  /// Unlike a write to `view`, it is safe while the server runs.
  void lose_leader();

  /// The next request, if it comes in time.
  std::optional<Request> next();
  /// The next request, which must be of type T.
  template <class T>
  std::optional<T> next() {
    std::optional<Request> request = next();
    T* const found = request ? std::get_if<T>(&*request) : nullptr;
    return found != nullptr ? std::optional(std::move(*found)) : std::nullopt;
  }
  bool idle() const;
  size_t submit_count() const;

  static v2::EventPtr event(v2::Action action, std::string path, std::string value, uint64_t index);
  static void answer(const Call& call, Reply&& reply);
  static void answer(const Call& call, v2::EventPtr event);
  static void answer_registered(const Call& call, uint64_t index);

  ClusterView view;             // set before the server starts
  bool answer_at_once = false;  // likewise
  bool joining = false;         // likewise
  bool answers_probes = true;   // likewise
  std::atomic<ServiceState> service;  // may change at any time

 private:
  bool answer_simply(Request& request);

  mutable std::mutex mutex_;
  std::condition_variable arrived_;
  std::deque<Request> requests_;
  size_t submit_count_ = 0;
  mutable int64_t moved_us_ = 0;
  uint64_t index_ = 3;
};

}  // namespace rallypoint::server
