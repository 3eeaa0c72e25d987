// StoreWaits lets workers that wait for the same keys share one call to the cluster. Without it, the member
// would hold and answer a call for each rank behind the port.
//
// A worker can't simply join a wait that is under way: its answer may be on its way, and the key deleted
// since. So a probe, sent after the worker's arrival, must first find the keys missing at the same member.
//
//   arrived --probe sent--> probed --keys are missing--> joined --wait answered--> finished
//                                 \--keys exist--> finished
//
// Owned by StoreCaller, which withdraws all calls before it destroys this. The loop's thread only.
#pragma once

#include <map>
#include <memory>
#include <string>

#include "client/store/store_link.h"

namespace rallypoint::client {

class StoreWaits {
 public:
  explicit StoreWaits(StoreLink& link) : link_(link) {}

  /// Takes a STORE_WAIT. If it has several keys, none of them may have been deleted while an equal wait was
  /// open, because the cluster counts a key for good once that wait has seen it.
  void add(const StoreCallPtr& call);

 private:
  struct Wait {
    v1::StoreRequest request;
    std::string name;    ///< the encoded request
    std::string member;  ///< to which the wait was sent
    CallId wait = 0, probe = 0;
    StoreCalls arrived, probed, joined;
  };
  using WaitPtr = std::shared_ptr<Wait>;

  void start(StoreCalls calls);
  void adopt(const WaitPtr& wait, StoreCall& call);
  void probe(const WaitPtr& wait);
  void on_probed(const WaitPtr& wait, const Result<v1::StoreResponse>& answer);
  void close_if_unused(const WaitPtr& wait);

  StoreLink& link_;
  std::map<std::string, WaitPtr> waits_;  ///< that new calls may join, by name
};

}  // namespace rallypoint::client
