// The client for programs with threads: it runs a channel on a thread of its own, and every function may be called from any
// thread. Calls wait for their answer; async_call() takes a callback or any of Asio's completion tokens instead.
//
//   Client client({.endpoints = {"10.0.0.1:2379", "10.0.0.2:2379"}});
//   client.put("k", "v");
//   auto pair = client.get("k");                       // Result<std::optional<mvccpb::KeyValue>>
//   client.txn(Txn().when(value("k") == "v").then(put("k", "w")).otherwise(get("k")));
//   client.async_call(kPut, put_request("k", "v"), [](Result<pb::PutResponse> answer) { ... });
//   Result<pb::PutResponse> answer = co_await client.async_call(kPut, put_request("k", "v"), boost::asio::use_awaitable);
//
// A call that fails on the way is sent again (client/channel.h), writes too: they carry an idempotency key, so each is done once.
// A call that ended with DeadlineExceeded or Unavailable may have been done.
//
// Threads. A client has an I/O thread and, once it needs one, a callback thread. No callback may throw.
// - Handlers of async_call() run on the I/O thread, unless they have an executor. They must not block. A function that waits for
//   the cluster returns FailedPrecondition there, and a destructor sends its request without waiting.
// - KeptLease::on_lost() and the hooks run on the callback thread, one at a time. They may call every function.
// - A forked child has neither thread and needs a new client. Blocking calls of the inherited one return FailedPrecondition, and
//   destructors leave the parent's leases and locks alone.
//
// Errors. A Result holds either a value or a Status. Test is_ok() first: reading the value of an error aborts the process.
//
// Programs with a loop of their own use a Channel on it and client/method.h's call(); nothing here is needed for that.
// Watches, leases, locks and elections: client/watch.h, lease.h, lock.h, election.h.
#pragma once

#include <boost/asio/async_result.hpp>
#include <boost/asio/associated_executor.hpp>
#include <boost/asio/bind_executor.hpp>
#include <boost/asio/dispatch.hpp>
#include <boost/asio/executor_work_guard.hpp>
#include <boost/asio/post.hpp>
#include <future>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <thread>

#include "client/channel/callback_thread.h"
#include "client/channel.h"
#include "client/kv.h"
#include "client/txn.h"
#include "client/v3_methods.h"

namespace rallypoint::client {

/// For destructors in a forked child: never frees a state whose sockets and mutexes belong to the parent's threads.
inline void keep_for_ever(std::shared_ptr<void> state) { new std::shared_ptr<void>(std::move(state)); }

class Client {
 public:
  /// `timers` must outlive it.
  explicit Client(ChannelOptions options = {}, Timers& timers = system_timers());
  /// Open calls end with Cancelled, and so does what their handlers ask then. What was made with the client must be gone before
  /// it. It waits for the callbacks, and must not be called on the I/O thread.
  ~Client();
  Client(const Client&) = delete;
  Client& operator=(const Client&) = delete;

  // ---- keys ----

  /// Nothing if there is no such key.
  Result<std::optional<mvccpb::KeyValue>> get(std::string_view key, const GetOptions& options = {});
  Result<pb::RangeResponse> range(std::string_view key, const GetOptions& options);
  Result<pb::PutResponse> put(std::string_view key, std::string_view value, const PutOptions& options = {});
  Result<pb::DeleteRangeResponse> del(std::string_view key, const DeleteOptions& options = {});
  Result<pb::TxnResponse> txn(const Txn& txn);
  /// History up to `revision` goes; `physical`: answers when its space is free.
  Result<pb::CompactionResponse> compact(int64_t revision, bool physical = false);

  // ---- the cluster ----

  Result<pb::MemberListResponse> members();
  /// Of the member that happens to answer.
  Result<pb::StatusResponse> status();
  /// Where calls go now; empty = not connected.
  std::string endpoint();
  void set_endpoints(std::vector<std::string> endpoints);
  /// Takes the members' own addresses as endpoints, as the cluster lists them.
  Status sync_endpoints();

  // ---- every method (client/v3_methods.h, client/rally_methods.h) ----

  template <class M>
  Result<typename M::Response> call(const M& method, const typename M::Request& request, CallOptions options = {}) {
    std::promise<Result<typename M::Response>> promise;
    auto answer = promise.get_future();
    RALLY_RETURN_IF_ERROR(prepare_to_wait());
    async_call(method, request, std::move(options), [&promise](Result<typename M::Response> result) { promise.set_value(std::move(result)); });
    return answer.get();
  }

  /// `token` completes with Result<Response>, on the handler's own executor or, if it has none, on the client's thread.
  template <class M, class Token>
  auto async_call(const M& method, typename M::Request request, CallOptions options, Token&& token) {
    using Answer = Result<typename M::Response>;
    return boost::asio::async_initiate<Token, void(Answer)>(
        [this](auto handler, const M& method, typename M::Request request, CallOptions options) {
          // Of a handler that can only be moved; Answered must be copyable.
          auto held = std::make_shared<decltype(handler)>(std::move(handler));
          auto executor = boost::asio::get_associated_executor(*held, loop().get_executor());
          auto work = boost::asio::make_work_guard(executor);
          boost::asio::post(loop(), [this, method, request = std::move(request), options = std::move(options), held, executor, work]() mutable {
            const Answered<M> done = [held, executor, work](Answer answer) {
              boost::asio::dispatch(executor, [held, answer = std::move(answer)]() mutable { std::move (*held)(std::move(answer)); });
            };
            if (channel_ == nullptr) return done(Status(Code::kCancelled, "the client was closed"));  // asked by whoever heard of that
            client::call(*channel_, method, request, std::move(options), done);
          });
        },
        token, method, std::move(request), std::move(options));
  }
  template <class M, class Token>
  auto async_call(const M& method, typename M::Request request, Token&& token) {
    return async_call(method, std::move(request), CallOptions(), std::forward<Token>(token));
  }

  // ---- for what is built on it ----

  /// Of the channel; from any thread.
  [[nodiscard]] Instant now() const { return timers_.now(); }
  /// On the client's thread only.
  Channel& channel() { return *channel_; }
  boost::asio::io_context& loop() { return threads_->loop; }
  CallbackThread& callbacks() { return threads_->callbacks; }
  /// Runs `work` on the client's thread and waits for it.
  template <class Work>
  auto run(Work work) {
    if (is_io_thread()) return work();
    require_other_thread();
    std::packaged_task<decltype(work())()> task(std::move(work));
    auto result = task.get_future();
    boost::asio::post(loop(), [&task] { task(); });
    return result.get();
  }
  /// For destructors: like call(), but on the I/O thread the request is still sent, and the result is FailedPrecondition.
  template <class M>
  Result<typename M::Response> call_or_send(const M& method, const typename M::Request& request, const CallOptions& options = {}) {
    if (is_io_thread() && channel_) client::call(*channel_, method, request, options, [](const auto&) {});
    return call(method, request, options);
  }
  /// Must precede each wait for the I/O thread. Returns FailedPrecondition if the wait would never end.
  Status prepare_to_wait() const;
  /// The same, but it aborts the process on an error.
  void require_other_thread() const;
  [[nodiscard]] bool is_io_thread() const;
  /// True in a forked child of the process that created the client.
  [[nodiscard]] bool is_inherited() const;

 private:
  struct Threads {
    boost::asio::io_context loop{1};
    boost::asio::executor_work_guard<boost::asio::io_context::executor_type> work{loop.get_executor()};
    CallbackThread callbacks{loop};
    std::thread io;
  };

  Timers& timers_;
  const int process_id_;
  std::unique_ptr<Threads> threads_;
  std::unique_ptr<Channel> channel_;
};

}  // namespace rallypoint::client
