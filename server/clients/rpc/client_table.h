// The busiest clients of a member: calls and bytes by caller, address and method in the last minute.
//
// Each net loop writes its own ClientTable, without a lock, an allocation or an atomic read-modify-write. Any
// thread may read all tables. The table is a set-associative cache: a new client replaces the quietest of its
// set. So a busy client's counts are exact, and a quiet one among thousands may be missing or too low.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "raft/base/units.h"
#include "storage/auth/caller.h"

namespace rallypoint::server {

struct ClientTraffic {
  uint64_t calls = 0, request_bytes = 0, response_bytes = 0;
};

/// `method` must stay valid as long as the tables. Its address identifies it.
struct ClientName {
  auth::Caller caller = auth::Caller::kAnonymous;
  std::string_view address;
  uint64_t address_hash = 0;
  std::string_view method;
};

struct ClientRow {
  auth::Caller caller = auth::Caller::kAnonymous;
  std::string address;
  std::string_view method;
  ClientTraffic traffic;
};

struct BusiestClients {
  Duration window;
  std::vector<ClientRow> rows;
  ClientTraffic total;
};

/// A monotonic clock with steps of a few milliseconds, which is cheap enough for every call.
Instant client_clock_now();

class ClientTable {
 public:
  static constexpr size_t kSets = 128, kWays = 8;
  /// The counts cover the present period and those before it: 55 to 60 seconds.
  static constexpr Duration kPeriod = Duration::seconds(5);
  static constexpr size_t kPeriods = 12;

  /// Only one thread may call it.
  void count(const ClientName& name, const ClientTraffic& traffic, Instant now);
  /// Adds the rows and the total to `all`. It leaves out a row that is being replaced.
  void read(Instant now, BusiestClients& all) const;

 private:
  /// The longest text of an IPv6 address fits. The path of a Unix socket may be cut.
  static constexpr size_t kAddressWords = 8;

  class Window {
   public:
    void add(const ClientTraffic& traffic, uint64_t period);
    void clear();
    [[nodiscard]] ClientTraffic sum(uint64_t period) const;

   private:
    struct Counts {
      std::atomic<uint64_t> period, calls, request_bytes, response_bytes;
    };
    std::array<Counts, kPeriods> counts_;
  };

  /// `version` is a seqlock for the other fields: it is odd while they change to another client.
  struct Slot {
    std::atomic<uint64_t> version, caller, method_size;
    std::atomic<const char*> method;
    std::array<std::atomic<uint64_t>, kAddressWords> address;
    Window window;
  };

  /// Only the writer uses it.
  struct Set {
    std::array<uint64_t, kWays> hashes = {};
    std::array<uint64_t, kWays> weights = {};  ///< Calls and bytes. They halve in each period.
    uint64_t period = 0;
  };

  static void replace(Slot& slot, const ClientName& name);

  std::array<Set, kSets> sets_;
  std::array<Slot, kSets * kWays> slots_;
  Window total_;
};

/// The tables of all net loops. add() must not be called while another thread uses the object.
class ClientTables {
 public:
  explicit ClientTables(Instant start) : start_(start) {}

  ClientTable& add() { return *tables_.emplace_back(std::make_unique<ClientTable>()); }
  ClientTable& at(size_t index) { return *tables_.at(index); }
  /// Callers for which `user_of` gives the same result share their rows.
  [[nodiscard]] BusiestClients busiest(Instant now, size_t rows_max, bool by_bytes,
                                       const std::function<auth::Caller(auth::Caller)>& user_of) const;

 private:
  const Instant start_;
  std::vector<std::unique_ptr<ClientTable>> tables_;
};

}  // namespace rallypoint::server
