// Finds the methods of rallypoint.v1, and turns an encoded request into a checked one of its type.
//
// The visitors are instantiated for every row, so a handler that lacks an overload does not compile. Pure.
#pragma once

#include <optional>
#include <string_view>
#include <tuple>
#include <type_traits>
#include <utility>

#include "rendezvous/cluster_methods.h"
#include "rendezvous/methods.h"
#include "rendezvous/part.h"

namespace rallypoint::rendezvous {

/// Calls `visit` with the RowAt of each method of rallypoint.v1.
template <class Visit>
constexpr void for_each_method(Visit&& visit) {
  for_each_row<kMethods>(visit);
  for_each_row<kClusterMethods>(visit);
}

/// kUnknownMethod if there is no such kind, or if `version` does not have it yet.
const Method& method_of(Kind kind, ClusterVersion version = kNewestClusterVersion);

/// Parses and validates a request of `kHandler`, and returns what `handle(row, request)` answers. Returns
/// nothing if the handler has no such kind in that version.
template <Handler kHandler, class Handle>
std::optional<Answer> dispatch(Kind kind, std::string_view bytes, ClusterVersion version,
                               const char* malformed_text, Handle&& handle) {
  std::optional<Answer> answer;
  for_each_row<kMethods>([&]<class Row>(Row row) {
    if constexpr (Row::kRow.handler == kHandler) {
      if (kind != Row::kRow.kind || version < Row::kRow.since) return;
      typename Row::Request request;
      Status status;
      if (!request.ParseFromArray(bytes.data(), static_cast<int>(bytes.size())))
        status = Status::invalid_argument(malformed_text);
      // Rows keep parts of requests, and a member of an earlier release proposes what a client has sent.
      if (Row::kRow.logged != Logged::kNever && version >= since::kNoUnknownFields)
        request.DiscardUnknownFields();
      if constexpr (!Row::kRow.path.empty())
        if (status.is_ok()) status = validate(request);
      answer = status.is_ok() ? handle(row, std::as_const(request)) : Answer::failed(std::move(status));
    }
  });
  return answer;
}

}  // namespace rallypoint::rendezvous
