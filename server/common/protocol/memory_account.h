// The memory of clients. Each connection has an Account. The code that holds a client's bytes holds a Charge
// for them, which counts for the account and for one of the member's pools. One rule holds for all pools:
//
//   - Small messages pass. Only a connection that piles them up is stopped.
//   - A connection above its share waits. The rest of what it holds does not count against the others.
//   - One long answer that a connection is reading counts for neither its share nor the pool, so it delays no
//     other message. Such answers and all that is above the shares get half of the member's memory.
//   - Above half of a pool, stalled connections end. Above three quarters, large requests are refused and
//     large answers wait. The last quarter is for connections that hold little.
//
// A connection is stalled if it has sent or read less than 16 KiB in 5 s. Above three quarters of its share,
// its streams other than the long answer are reset. It ends when long answers take over a quarter of the
// memory. Half-received gRPC messages cannot wait for each other, so one of them is refused.
//
// One large revision of a watch can be the long answer. It is encoded at once, but the JSON gateway converts
// its fragments only as the client reads them. The answer of an etcd range or directory from 8 MiB on is
// freed as it is sent. Other messages count until their last byte is sent, and a held call until it ends.
// Large answers to joins, and to gets and merged reads of a worker store, pass a full pool one by one after 5
// s.
//
// Any thread may use an account. No event reports free memory, so waiting code asks again at each tick.
// The pools must outlive all charges.
#pragma once

#include <atomic>
#include <deque>
#include <memory>
#include <mutex>
#include <string>
#include <utility>

#include "server/common/protocol/flood_mark.h"
#include "server/common/protocol/memory_plan.h"

namespace rallypoint::server {

class Account;

class MemoryPools : public std::enable_shared_from_this<MemoryPools> {
 public:
  explicit MemoryPools(const MemoryPlan& sizes = {}) : plan(sizes) {}

  /// When the result is dropped, a later connection gets the account with the charges that remain, so that
  /// reconnecting gives no new kFreeBytes. An account with half a share of waiting writes is not handed out.
  std::shared_ptr<const Account> open_account();
  [[nodiscard]] size_t used(Pool pool) const { return within_shares_.at(pool) + above_shares_.at(pool); }

  const MemoryPlan plan;

 private:
  friend class Account;
  friend class Charge;
  /// A total may be negative for a moment, because threads add to it in any order.
  struct Counts {
    std::atomic<int64_t>& operator[](Pool pool) { return values[static_cast<size_t>(pool)]; }
    [[nodiscard]] size_t at(Pool pool) const {
      return std::max<int64_t>(0, values[static_cast<size_t>(pool)]);
    }
    std::array<std::atomic<int64_t>, 4> values = {};
  };
  struct alignas(64) Balance {
    MemoryPools* pools = nullptr;
    Counts bytes;
    std::atomic<int64_t> long_answer_bytes = 0;  ///< Not in `bytes`. See Charge::set_while_read().
    std::string address;
    FloodMark flood_mark;
  };

  Counts within_shares_, above_shares_;
  Counts is_exceeded_;  ///< See Charge::may_grow().
  std::mutex mutex_;    ///< It guards the next two.
  std::deque<Balance> balances_;
  std::vector<Balance*> unused_;
};

/// A handle. The default one is for the member's own calls: it counts nothing and always has room.
class Account {
 public:
  /// A connection may always hold this much in each pool.
  static constexpr size_t kFreeBytes = 64 << 10;
  /// Stands for the size of an answer that is not built yet.
  static constexpr size_t kUnknownBytes = kFreeBytes + 1;

  [[nodiscard]] size_t used(Pool pool) const { return balance_ ? balance_->bytes.at(pool) : 0; }
  [[nodiscard]] size_t share(Pool pool) const { return balance_ ? plan()[pool].share_bytes : SIZE_MAX / 2; }
  [[nodiscard]] bool is_above_share(Pool pool) const { return used(pool) >= share(pool); }
  /// All its answers, with the long one.
  [[nodiscard]] size_t unread_bytes() const { return used(Pool::kAnswers) + long_answer_bytes(); }
  /// The unread answers of this connection or of all, whichever keeps its next large answer waiting.
  [[nodiscard]] size_t blocking_bytes() const {
    return !balance_ || is_above_share(Pool::kAnswers) ? unread_bytes()
                                                       : balance_->pools->used(Pool::kAnswers);
  }
  /// True if a connection that holds this much may use the last quarter of the pool.
  [[nodiscard]] bool is_little(Pool pool, size_t bytes) const { return bytes < share(pool) / 16; }
  /// Then even small messages wait.
  [[nodiscard]] bool is_overdrawn(Pool pool) const { return used(pool) >= 2 * share(pool); }

  /// False if a message that cannot wait must be refused. It may be charged already.
  [[nodiscard]] bool admits(Pool pool, size_t bytes) const {
    const size_t held = std::max(used(pool), bytes);
    if (held <= kFreeBytes || balance_ == nullptr) return true;
    const MemoryPlan::PoolSize& size = plan()[pool];
    const bool is_light = bytes < size.small_bytes || is_little(pool, held);
    return held - bytes < 2 * size.share_bytes && total(pool) < (is_light ? size.bytes : size.bytes / 4 * 3);
  }
  /// False if a message must wait.
  [[nodiscard]] bool has_room(Pool pool, size_t bytes = kUnknownBytes) const {
    return !balance_ || bytes < plan()[pool].small_bytes || (!is_above_share(pool) && admits(pool, bytes));
  }
  /// How many bytes stalled connections must give up.
  [[nodiscard]] size_t excess(Pool pool) const {
    const size_t half = balance_ ? plan()[pool].bytes / 2 : 0;
    const size_t of_pool = std::max(total(pool), half) - half;
    if (!is_above_share(pool) && (pool != Pool::kAnswers || long_answer_bytes() == 0)) return of_pool;
    // Otherwise one unread answer could make can_hold_answer() false for ever.
    const size_t quarter = plan().total_bytes / 4;
    return of_pool + std::max(balance_->pools->above_shares_.at(pool), quarter) - quarter;
  }
  /// One answer may exceed its pool, but all such answers get at most half of the member's memory.
  [[nodiscard]] bool can_hold_answer(size_t bytes) const {
    return bytes < share(Pool::kAnswers) ||
           bytes + balance_->pools->above_shares_.at(Pool::kAnswers) < plan().total_bytes / 2;
  }
  /// From this size on, can_hold_answer() is never true.
  [[nodiscard]] size_t answer_bytes_max() const {
    return std::max(share(Pool::kAnswers), balance_ ? plan().total_bytes / 2 : 0);
  }
  /// The client's address. It stays empty if writes of an earlier connection still wait in this account.
  void set_address(const std::string& address) const {
    const std::lock_guard lock(balance_->pools->mutex_);
    balance_->address = used(Pool::kWaiting) == 0 ? address : std::string();
  }
  [[nodiscard]] std::string address() const {
    if (balance_ == nullptr) return {};
    const std::lock_guard lock(balance_->pools->mutex_);
    return balance_->address;
  }
  /// Null for the default account.
  [[nodiscard]] FloodMark* flood_mark() const { return balance_ ? &balance_->flood_mark : nullptr; }
  /// Use the order only for lookups, because it differs from run to run.
  friend auto operator<=>(const Account&, const Account&) = default;

 private:
  friend class MemoryPools;
  friend class Charge;
  [[nodiscard]] const MemoryPlan& plan() const { return balance_->pools->plan; }
  [[nodiscard]] size_t long_answer_bytes() const { return balance_ ? balance_->long_answer_bytes.load() : 0; }
  void add_to_long_answer(int64_t bytes) const {
    balance_->long_answer_bytes += bytes;
    balance_->pools->above_shares_[Pool::kAnswers] += bytes;
  }
  [[nodiscard]] size_t total(Pool pool) const {
    return balance_ ? balance_->pools->within_shares_.at(pool) : 0;
  }
  void add(Pool pool, int64_t bytes) const {
    // The totals count whole pages, so that small calls seldom write what all threads share.
    constexpr int64_t kPageMask = ~int64_t{4095};
    const int64_t old = balance_->bytes[pool].fetch_add(bytes);
    const int64_t before = old & kPageMask, after = (old + bytes) & kPageMask;
    if (before == after) return;
    const int64_t within = std::min<int64_t>(after, share(pool)) - std::min<int64_t>(before, share(pool));
    balance_->pools->within_shares_[pool] += within;
    balance_->pools->above_shares_[pool] += after - before - within;
  }

  MemoryPools::Balance* balance_ = nullptr;
};

/// Counts bytes until it is destroyed. A copy counts them again. One thread at a time may use it.
class Charge {
 public:
  Charge() = default;
  Charge(Account account, Pool pool, size_t bytes = 0) : account_(account), pool_(pool) { set(bytes); }
  Charge(const Charge& other) : Charge(other.account_, other.pool_, other.bytes_) {}
  Charge(Charge&& other) noexcept { *this = std::move(other); }
  Charge& operator=(const Charge& other) { return *this = Charge(other); }
  /// `other` keeps its account and its pool.
  Charge& operator=(Charge&& other) noexcept {
    set(0);
    account_ = other.account_;
    pool_ = other.pool_;
    bytes_ = std::exchange(other.bytes_, 0);
    exceeds_pool_ = std::exchange(other.exceeds_pool_, false);
    is_long_answer_ = std::exchange(other.is_long_answer_, false);
    return *this;
  }
  ~Charge() { set(0); }

  void set(size_t bytes) {
    const auto change = static_cast<int64_t>(bytes - std::exchange(bytes_, bytes));
    if (is_long_answer_)
      account_.add_to_long_answer(change);
    else if (change != 0 && account_.balance_)
      account_.add(pool_, change);
    is_long_answer_ &= bytes != 0;
    if (bytes == 0 && std::exchange(exceeds_pool_, false)) account_.balance_->pools->is_exceeded_[pool_] = 0;
  }
  void add(size_t bytes) { set(bytes_ + bytes); }
  /// Like set(), for an answer of which the client has just taken a part. From three quarters of a share on
  /// it becomes the connection's long answer, if there is none and memory allows. It stays so down to a
  /// quarter. Only the connection's thread may call this.
  void set_while_read(size_t bytes) {
    const size_t share = account_.share(pool_);
    const bool is_long = is_long_answer_ ? bytes >= share / 4
                                         : bytes >= share / 4 * 3 && account_.long_answer_bytes() == 0 &&
                                               account_.can_hold_answer(share);
    if (is_long == is_long_answer_) return set(bytes);
    const Charge former = std::move(*this);  // Other threads must not see room in between.
    is_long_answer_ = is_long;
    set(bytes);
  }
  [[nodiscard]] bool is_long_answer() const { return is_long_answer_; }
  [[nodiscard]] size_t bytes() const { return bytes_; }

  /// False if an unfinished message must wait. Such messages could fill a pool and wait for each other. So
  /// one at a time may exceed the pool, until its charge is set to 0.
  bool may_grow() {
    if (exceeds_pool_ || account_.has_room(pool_)) return true;
    return exceeds_pool_ = account_.balance_->pools->is_exceeded_[pool_].exchange(1) == 0;
  }
  [[nodiscard]] bool exceeds_pool() const { return exceeds_pool_; }

 private:
  Account account_;
  size_t bytes_ = 0;
  Pool pool_ = Pool::kWaiting;
  bool exceeds_pool_ = false;
  bool is_long_answer_ = false;
};

inline std::shared_ptr<const Account> MemoryPools::open_account() {
  const std::lock_guard lock(mutex_);
  const auto usable = std::find_if(unused_.rbegin(), unused_.rend(), [this](const Balance* balance) {
    return balance->bytes.at(Pool::kWaiting) < plan[Pool::kWaiting].share_bytes / 2;
  });
  if (usable == unused_.rend())
    unused_.emplace_back(&balances_.emplace_back())->pools = this;
  else
    std::swap(*usable, unused_.back());
  auto* account = new Account;
  account->balance_ = unused_.back();
  unused_.pop_back();
  return {account, [self = shared_from_this()](const Account* closed) {
            closed->flood_mark()->on_closed();
            const std::lock_guard closing(self->mutex_);
            self->unused_.push_back(closed->balance_);
            delete closed;
          }};
}

}  // namespace rallypoint::server
