// Method: the columns of the tables in rendezvous/methods.h and cluster_methods.h, and the functions that
// make and visit their rows.
//
// Each column has its own type and no default, so a row with a missing property does not compile.
// `rights`, `since`, `demand` and `kept` are replicated rules: a change needs a new cluster version.
#pragma once

#include <cstdint>
#include <string_view>
#include <tuple>
#include <utility>

#include "raft/base/cluster_version.h"
#include "storage/service/answer.h"

namespace rallypoint::rendezvous {

using service::Kind;

/// Who answers. A part of the state gets the kinds of its hundred (rendezvous/part.h).
enum class Handler : uint8_t {
  kRuns,        ///< RunBook
  kStore,       ///< WorkerStore
  kJobs,        ///< JobBook
  kJobStatus,   ///< JobStatusCall
  kQuotas,      ///< server/state/quotas.h
  kLighthouse,  ///< the leader, from its memory
  kInspect,     ///< server/node/requests/inspect_reads.h
  kOwn,         ///< a handler of its own in a net loop
};

/// What the caller needs. The first four are about runs, and a run token may have them.
enum class Rights : uint8_t {
  kReadRun,       ///< Field 1 of the request names the run.
  kWriteRun,      ///< Likewise, with the right to read and write.
  kByRequest,     ///< One of these two, as only_reads() says.
  kReadableRuns,  ///< The answer has only the runs that the caller may read.
  kReadableKeys,  ///< The same for keys.
  kUser,
  kRoot,
};

/// When a call goes through the log.
enum class Logged : uint8_t {
  kNever,
  kAlways,
  kIfNeeded,   ///< It begins as a read, which may answer Answer::log().
  kByRequest,  ///< must_log() says whether it is logged at once. Otherwise it is like kIfNeeded.
};

/// How a call gets its answer. The audit log learns the outcome of a write whose client has left, unless that
/// write is held.
enum class Answered : uint8_t {
  kAtOnce,
  kHeld,       ///< It may wait for other clients.
  kByRequest,  ///< One of these two, as may_be_held() says.
  kLookup,     ///< A read of one thing. It may be held, and it waits while answers lack memory.
  kListing,    ///< A read whose answer can have many megabytes. It takes turns with other long reads.
};

/// What a write needs of the quotas.
enum class Demand : uint8_t {
  kNothing,    ///< It ends or deletes something, so it is never refused.
  kHistory,    ///< It may add a little, such as an event of its job.
  kEstimated,  ///< It has a demand_of_write() in server/training/state/run_demand.cc.
};

/// What the answer counts as while it is kept for an idempotency key. Builds may word texts for people
/// differently, so the size of such a text must not count.
enum class Kept : uint8_t {
  kOwnSize,  ///< It has no such text.
  kFlat,     ///< It is small, and counts as a fixed amount.
  kJob,      ///< v1.JobResponse
  kRun,      ///< v1.RunResponse
};

struct Method {
  Kind kind;                      ///< 0 = the call does not travel as a RallyCall
  std::string_view path;          ///< empty = only a leader proposes it
  std::string_view gateway_path;  ///< below /rallypoint/v1
  Handler handler;
  Rights rights;
  Logged logged;
  Answered answered;
  ClusterVersion since;  ///< Below this version, the state machine treats the kind as unknown.
  Demand demand;
  Kept kept;

  /// True for a write that is never evaluated outside the log.
  [[nodiscard]] constexpr bool is_only_applied() const {
    return logged == Logged::kAlways && answered == Answered::kAtOnce;
  }
};

/// What every release does with a kind in the log that it does not know.
inline constexpr Method kUnknownMethod{Kind{},
                                       {},
                                       {},
                                       Handler::kOwn,
                                       Rights::kWriteRun,
                                       Logged::kNever,
                                       Answered::kAtOnce,
                                       ClusterVersion::k1,
                                       Demand::kHistory,
                                       Kept::kFlat};

template <class RequestType, class ResponseType>
struct MethodRow : Method {
  using Request = RequestType;
  using Response = ResponseType;
};

template <class Request, class Response>
constexpr MethodRow<Request, Response> write_row(Kind kind, std::string_view path,
                                                 std::string_view gateway_path, Handler handler,
                                                 Rights rights, Logged logged, Answered answered,
                                                 ClusterVersion since, Demand demand, Kept kept) {
  return {{kind, path, gateway_path, handler, rights, logged, answered, since, demand, kept}};
}

/// A read gets into the log only if its idempotency key was used before. There it counts as an unknown kind.
template <class Request, class Response>
constexpr MethodRow<Request, Response> read_row(Kind kind, std::string_view path,
                                                std::string_view gateway_path, Handler handler, Rights rights,
                                                Answered answered) {
  return write_row<Request, Response>(kind, path, gateway_path, handler, rights, Logged::kNever, answered,
                                      kUnknownMethod.since, kUnknownMethod.demand, kUnknownMethod.kept);
}

/// A call that has no kind. It reads the member, or travels as a request of etcd's API.
template <class Request, class Response>
constexpr MethodRow<Request, Response> member_row(std::string_view path, std::string_view gateway_path,
                                                  Handler handler, Rights rights) {
  return read_row<Request, Response>(Kind{}, path, gateway_path, handler, rights, Answered::kAtOnce);
}

/// A command that only a leader proposes.
template <class Request>
constexpr MethodRow<Request, void> leader_row(Kind kind, Handler handler, ClusterVersion since,
                                              Demand demand) {
  return write_row<Request, void>(kind, {}, {}, handler, Rights::kRoot, Logged::kAlways, Answered::kAtOnce,
                                  since, demand, Kept::kFlat);
}

/// One row of a table, as a type. So its columns can be used in `if constexpr`.
template <const auto& kTable, size_t kIndex>
struct RowAt {
  static constexpr auto kRow = std::get<kIndex>(kTable);
  using Request = typename decltype(kRow)::Request;
  using Response = typename decltype(kRow)::Response;
};

/// Calls `visit` with the RowAt of each row.
template <const auto& kTable, class Visit>
constexpr void for_each_row(Visit&& visit) {
  [&]<size_t... kIndexes>(std::index_sequence<kIndexes...>) {
    (visit(RowAt<kTable, kIndexes>()), ...);
  }(std::make_index_sequence<std::tuple_size_v<std::remove_cvref_t<decltype(kTable)>>>());
}

/// Combines lambdas into one visitor.
template <class... Lambdas>
struct Overloads : Lambdas... {
  using Lambdas::operator()...;
};
template <class... Lambdas>
Overloads(Lambdas...) -> Overloads<Lambdas...>;

}  // namespace rallypoint::rendezvous
