// StoreMerger makes few calls to the cluster from the concurrent calls of a port's workers. Small calls that
// can be merged wait in a line, and leave together at the end of a turn in which their line has no call in
// flight. So a lone call waits for nothing, and the batches grow when the cluster is slow.
//
//   line                         what is sent for it
//   ADDs of one key and sign     one ADD of their total; each caller gets the sum up to its own amount
//   equal barriers               one ADD for all arrivals but the last, and one BARRIER that waits for all
//   SETs                         one SET of all their keys
//   GETs and WAITs of one key    one lookup of all their keys (rendezvous/store/store_reads.h)
//
// A batch is sent after all its calls have arrived, and a worker has one call at a time. So the results are
// linearizable. A batch is one call of the channel, which applies it once. Members of all releases know
// these requests; older ones only bring no values with a lookup.
//
// Owned by StoreCaller, which withdraws all calls before it destroys this. The loop's thread only.
#pragma once

#include <boost/asio/io_context.hpp>
#include <functional>
#include <memory>
#include <string>
#include <unordered_map>
#include <vector>

#include "client/store/store_call.h"

namespace rallypoint::client {

class StoreMerger {
 public:
  using Stage = std::function<void(const StoreCallPtr& call)>;

  /// `pass_on` takes any call, and `send` one that must not wait behind large writes.
  StoreMerger(boost::asio::io_context& loop, Stage pass_on, Stage send)
      : loop_(loop), pass_on_(std::move(pass_on)), send_(std::move(send)) {}
  StoreMerger(const StoreMerger&) = delete;
  StoreMerger& operator=(const StoreMerger&) = delete;

  /// Takes any call. One that can't be merged is passed on at once.
  void add(const StoreCallPtr& call);
  /// Removes the call and returns true, if it still waits in a line.
  bool take_back(const StoreCall& call);

 private:
  /// If calls wait in a line, it is due or has a batch in flight.
  struct Line {
    std::string name;
    StoreCalls waiting;
    int in_flight = 0;
    bool is_due = false;
  };
  struct Batch {
    StoreCalls calls;
    Line* line = nullptr;             ///< which waits for this batch, if any does
    std::vector<StoreCallPtr> parts;  ///< the calls that were made for it
  };
  using BatchPtr = std::shared_ptr<Batch>;

  void make_due(Line& line);
  void send_due_lines();
  void send_line(Line& line);
  /// A SET has no reply, so its worker may have told others of it. Their writes must not overtake it.
  void send_waiting_sets();

  BatchPtr make_batch(StoreCalls calls, Line* line);
  static StoreCallPtr add_part(Batch& batch, v1::StoreRequest request, StoreDone done);
  void release_line(Batch& batch);
  /// Withdraws the open parts, and returns the calls that were not withdrawn.
  StoreCalls close(Batch& batch);
  /// Returns the `done` of a part whose answer is that of all calls.
  StoreDone finish_all(const BatchPtr& batch);

  void send_adds(const BatchPtr& batch);
  void send_barriers(const BatchPtr& batch);
  void send_sets(const BatchPtr& batch);
  void send_reads(const BatchPtr& batch);
  void on_looked_up(const StoreCalls& calls, const v1::StoreRequest& lookup, const v1::StoreResponse& answer);

  boost::asio::io_context& loop_;
  const Stage pass_on_, send_;
  std::unordered_map<std::string, Line> lines_;  ///< by name
  std::vector<Line*> due_;
  const std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);
};

}  // namespace rallypoint::client
