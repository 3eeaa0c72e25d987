// StoreModel: one table of the worker store as rendezvous/store.proto describes it, for one caller at a time.
// It knows one pattern of cacheable keys, those that begin with 'k', and ports that never time out.
#pragma once

#include <compare>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "rendezvous/store.pb.h"

namespace rallypoint::node_sim {

struct StoreModel {
  enum class Cache : uint8_t { kUnknown, kCacheable, kRevoked };

  /// Returns nothing if the call must wait. Any cache id is given as 1.
  std::optional<v1::StoreResponse> apply(const v1::StoreRequest& request);
  /// Evaluates a call that changes nothing, or a barrier that has been counted.
  [[nodiscard]] std::optional<v1::StoreResponse> read(const v1::StoreRequest& request) const;
  auto operator<=>(const StoreModel&) const = default;

  std::map<std::string, std::string> keys;
  std::map<std::string, std::vector<std::string>> queues;  ///< none is empty
  std::map<std::string, int64_t> port_periods;
  bool is_written_by_port = false;
  Cache cache = Cache::kUnknown;
  bool has_ended = false;  ///< its attempt

 private:
  std::optional<v1::StoreResponse> write(const v1::StoreRequest& request);
  std::optional<v1::StoreResponse> pop(const v1::StoreRequest& request);
  v1::StoreResponse update_port(const v1::StoreRequest& request);
  [[nodiscard]] std::optional<v1::StoreResponse> look_up(const v1::StoreRequest& request) const;
  [[nodiscard]] std::string value_of(const std::string& key) const;
};

}  // namespace rallypoint::node_sim
