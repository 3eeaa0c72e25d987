// Dialer: provides a channel with a connection to one member. It dials while calls wait, in the order of
// client/channel/dial_plan.h, and remembers why each endpoint has failed.
//
// Each address of a name is a target of its own, because one name may stand for all members. A name starts
// as one target, and every lookup adjusts its targets to the addresses that it has then.
//
//   kIdle --> kConnecting --> kConnected
//               ^     |         |   ^
//               |     v         v   | a later dial succeeds
//               +--- kDisconnected -+
//
// The Dispatcher owns it, and only the loop's thread uses it.
#pragma once

#include <list>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "client/channel/connection.h"
#include "client/channel/dial_plan.h"
#include "client/channel/hook_caller.h"
#include "client/channel/route.h"

namespace rallypoint::client {

class Dialer {
 public:
  class Owner {
   public:
    [[nodiscard]] virtual bool needs_connection() const = 0;
    virtual void on_connected() = 0;
    virtual void on_dial_failed() = 0;

   protected:
    ~Owner() = default;
  };

  /// Why the channel leaves a member whose connection works.
  enum class Fault {
    kUnavailable,  ///< It has answered Unavailable, for example because it has no leader.
    kSilent,       ///< It does not answer. It is dialled again only after another member has failed.
    kOtherState,   ///< It lacks state that the caller knows. Like kSilent, but a single endpoint is left too.
  };

  Dialer(Owner& owner, boost::asio::io_context& loop, Timers& timers, ChannelOptions options, Random& random,
         HookCaller& hooks);

  void set_endpoints(std::vector<std::string> endpoints);
  [[nodiscard]] const ChannelOptions& options() const { return options_; }
  /// Not OK if an endpoint or a TLS file is invalid.
  [[nodiscard]] const Status& options_error() const { return options_error_; }
  /// True if there are several endpoints, or a name with the addresses of several members.
  [[nodiscard]] bool has_other_endpoints() const;
  /// How many members the endpoints stand for, as far as their names were looked up.
  [[nodiscard]] size_t count_members() const;

  /// The connection for new calls, or null.
  [[nodiscard]] const std::shared_ptr<Connection>& connection() const { return current_; }
  /// Dials until the owner needs no connection any more.
  void dial();
  /// Stops using the connection for new calls. Returns false if it is not the current one, or if the next
  /// dial could only reach the same member.
  bool leave(const Connection* connection, Fault fault);
  /// The owner is not called afterwards.
  void close(const Status& reason);

  /// Records that the current member got a call which it should answer at once.
  void note_request(Instant now);
  void note_answer(const Connection* connection);
  /// True if the current member has answered none of these calls for a second.
  [[nodiscard]] bool is_member_silent() const;

  /// The number of failed dials so far.
  [[nodiscard]] uint64_t failures() const { return failures_; }
  /// True if each endpoint has failed since failures() returned this number.
  [[nodiscard]] bool have_all_failed_since(uint64_t failures) const;
  /// True if TLS has failed with every endpoint and no connection has ever worked. Later TLS errors are
  /// retried, so that a mistake in the rotation of certificates does not end watches and training jobs.
  [[nodiscard]] bool is_misconfigured() const;
  /// Unavailable, with the reason why there is no connection. OK if none is known.
  [[nodiscard]] const Status& last_failure() const { return last_failure_; }
  /// Lists the last error of each endpoint.
  [[nodiscard]] std::string describe_failures() const;
  /// The first reason among the failures since the last connection: of one route, or of all.
  [[nodiscard]] Reason failure_reason(std::optional<size_t> route = {}) const;

 private:
  using Address = boost::asio::ip::address;

  struct Target {
    size_t route = 0;                               ///< The index in routes_.
    std::optional<Address> address = {};            ///< From the last lookup, if the route needs one.
    Instant fresh_until = {};                       ///< A dial before this time needs no new lookup.
    std::shared_ptr<Connection> pending = nullptr;  ///< Set while a dial is running.
    Status failure = {};                            ///< The result of the last failed dial.
    uint64_t failure_number = 0;                    ///< The value of failures_ after that dial.
  };

  void load_targets();
  [[nodiscard]] size_t index_of(const Target& target) const;
  void remove_target(const Target& target);
  [[nodiscard]] size_t count_members_of(size_t route) const;
  [[nodiscard]] bool has_several_members(size_t route) const { return count_members_of(route) > 1; }
  [[nodiscard]] bool has_route_failed(size_t route) const;
  [[nodiscard]] std::string describe_failure(size_t route) const;
  void start_dial(Target& target);
  void abandon_dials();
  void on_addresses_found(Target& target, const net::Addresses& found);
  void on_dial_succeeded(Target& target);
  void on_dial_failed(Target& target, Status status);
  void drop_connection(Status reason);
  void set_state(ConnectionState state);

  Owner& owner_;
  boost::asio::io_context& loop_;
  Timers& timers_;
  ChannelOptions options_;
  Random& random_;
  HookCaller& hooks_;
  const std::unique_ptr<Timer> timer_;
  std::optional<Instant> timer_due_;
  /// Reset by close(). The callbacks of connections check it, because they can outlive the dialer.
  std::shared_ptr<bool> is_alive_ = std::make_shared<bool>();

  std::vector<Route> routes_;
  /// In the order of plan_. Each route has at least one. A pending dial refers to its target.
  std::list<Target> targets_;
  Status options_error_;
  DialPlan plan_;
  ConnectionState state_ = ConnectionState::kIdle;
  std::shared_ptr<Connection> current_;
  bool is_current_named_ = false;  ///< The address of current_ came from a lookup.
  std::optional<Instant> unanswered_since_;
  bool has_ever_connected_ = false;
  uint64_t failures_ = 0;
  uint64_t failures_at_connect_ = 0;
  Status last_failure_;
};

}  // namespace rallypoint::client
