// PatternCache holds the values of one pattern of keys at an agent, so that the workers of a node fetch each
// value once. When they read numbered keys in order, as gloo's ranks do, it fetches the next ones ahead.
// Its answers are linearizable; rendezvous/tcpstore/cache_rules.h explains why.
//
//   kCounting --enough reads--> kAsking --the cluster agrees--> kCaching
//                                  \--it refuses--> kOff <--revoked, or an error--/
//
// It never says that a key is missing, and it never waits for one: such calls are passed on. At most one
// fetch is under way, and the reads that come meanwhile share the next one.
//
// Owned by StoreCaller. The loop's thread only.
#pragma once

#include <boost/unordered/unordered_flat_map.hpp>
#include <cstdint>
#include <functional>
#include <map>
#include <string>
#include <string_view>
#include <unordered_set>

#include "client/store/store_link.h"
#include "rendezvous/tcpstore/decoder.h"

namespace rallypoint::client {

class PatternCache {
 public:
  /// Takes a call that the cache can't answer. `stable`: all its keys have this pattern, and no such key had
  /// been deleted when the call arrived.
  using PassOn = std::function<void(const StoreCallPtr& call, bool stable)>;

  /// `all_bytes` counts the memory of all caches of the port.
  PatternCache(StoreLink& link, std::string pattern, size_t& all_bytes, PassOn pass_on);
  ~PatternCache();
  PatternCache(const PatternCache&) = delete;
  PatternCache& operator=(const PatternCache&) = delete;

  /// Appends the reply to a GET, MULTI_GET, WAIT or CHECK if it arrived during the lease and all its keys are
  /// here.
  bool try_answer(const tcpstore::ReadView& read, Instant arrived, std::string& out);
  [[nodiscard]] bool contains(std::string_view key) const { return values_.contains(key); }
  /// Takes a STORE_GET or STORE_WAIT whose first key has this pattern.
  void read(const StoreCallPtr& call);
  /// Keeps a value of a SET that was sent while is_caching() and has been acknowledged.
  void remember(const std::string& key, std::string value);

  [[nodiscard]] bool is_caching() const { return state_ == State::kCaching; }
  [[nodiscard]] bool is_counting() const { return state_ == State::kCounting; }
  /// True if it holds a call, or was read since the last call of this function.
  bool take_used();

 private:
  enum class State : uint8_t { kCounting, kAsking, kCaching, kOff };
  struct Reader {
    StoreCallPtr call;
    int cached = 0;        ///< so many of its first keys are in values_
    bool fetched = false;  ///< it arrived before the last fetch was sent
  };
  struct KeyHash : std::hash<std::string_view> {
    using is_transparent = void;
  };
  using Keys = std::unordered_set<std::string>;

  void enter(State state);
  [[nodiscard]] v1::StoreRequest make_request(v1::StoreOperation operation) const;
  void fetch();
  /// False if one of the reader's keys has another pattern.
  bool add_needed_keys(Reader& reader, Keys& asked, v1::StoreRequest& request) const;
  void add_keys_ahead(const Keys& asked, v1::StoreRequest& request) const;
  void on_fetched(Instant sent, Result<v1::StoreResponse> answer);
  /// Finishes the reader or passes it on. False if it needs another fetch.
  bool serve(Reader& reader, const Keys& missing);
  /// Returns nullptr if all the reader's keys are here.
  const std::string* first_uncached(Reader& reader) const;
  void insert(const std::string& key, std::string value);
  void drop_values();

  StoreLink& link_;
  const std::string pattern_;
  size_t& all_bytes_;
  const PassOn pass_on_;
  State state_ = State::kCounting;
  int keys_read_ = 0;  ///< in kCounting
  int64_t cache_id_ = 0;
  Instant lease_end_;
  CallId state_call_ = 0;  ///< the STORE_CACHE whose answer ends kAsking or kCaching
  CallId fetch_call_ = 0;
  v1::StoreRequest fetch_request_;
  int keys_ahead_;  ///< of the next fetch
  boost::unordered_flat_map<std::string, std::string, KeyHash, std::equal_to<>> values_;
  size_t bytes_ = 0;
  std::map<CallId, Reader> readers_;
  bool used_ = true;
};

}  // namespace rallypoint::client
