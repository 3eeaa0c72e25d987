// StoreCaller takes the requests of all workers behind one TCPStore port to the worker store of one attempt.
//
//   writes --> WriteOrder --> StoreMerger --> a queue that limits what is in flight --> StoreLink
//   reads  --> WriteOrder --> PatternCache --> StoreMerger --> StoreWaits --> StoreLink
//
// Each connection has a bounded number of calls, which bounds all queues here.
//
// As the channel: its loop's thread only.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "client/channel.h"
#include "client/rally_methods.h"
#include "rendezvous/tcpstore/decoder.h"

namespace rallypoint::client {

class StoreCaller {
 public:
  using Done = std::function<void(Result<v1::StoreResponse> answer)>;

  /// `keep`: see client/store/store_link.h.
  StoreCaller(Channel& channel, std::string run, uint64_t attempt, bool keep = false);
  /// Cancels the open calls.
  ~StoreCaller();
  StoreCaller(const StoreCaller&) = delete;
  StoreCaller& operator=(const StoreCaller&) = delete;

  /// Appends the reply to `out` if the cache has it. False: the message needs call().
  bool try_answer(const tcpstore::Message& message, std::string& out);
  /// The same for a read of at least one key that had been received completely at `arrived`.
  bool try_answer(const tcpstore::ReadView& read, Instant arrived, std::string& out);
  /// Returns a key whose GET is likely to bring the lease and the values that `read` lacks, if its pattern is cached.
  [[nodiscard]] std::optional<std::string> key_to_refresh(const tcpstore::ReadView& read) const;
  /// Run and attempt are filled in. No time ends it. `done` is called in a later turn of the loop, and never after cancel().
  /// The answer to an ADD has only its `number`. `writer` identifies the worker's connection.
  CallId call(v1::StoreRequest request, Done done, const void* writer = nullptr);
  /// The same in two steps, for a write that must follow another one. It has its place in the WriteOrder from prepare() on.
  CallId prepare(v1::StoreRequest request, Done done, const void* writer);
  /// Makes `next` a part of a prepared write, if WriteOrder::merge() allows it.
  bool merge(CallId prepared, const v1::StoreRequest& next);
  void start(CallId id);
  /// The arrival of a barrier that still waits for a write counts nevertheless.
  void cancel(CallId id);

  [[nodiscard]] Channel& channel() const;
  [[nodiscard]] uint64_t attempt() const;
  /// Keys that are known not to be there.
  [[nodiscard]] size_t absent() const;

 private:
  struct Parts;
  std::shared_ptr<Parts> parts_;
};

}  // namespace rallypoint::client
