// A method of a service with its types, and one way to call them all over a channel. What changes something is sent with an
// idempotency key of the channel's session, so the channel may send it again through another member and it is done once; what only asks, or is the same
// when it is done twice, may be sent again anyway.
//
//   call(channel, kPut, put_request("k", "v"), {}, [](Result<etcdserverpb::PutResponse> answer) { ... });
//
// As the channel: its loop's thread only.
#pragma once

#include <functional>
#include <string>
#include <string_view>
#include <utility>

#include "client/channel.h"
#include "raft/base/status.h"
#include "raft/base/txn_nesting.h"

namespace rallypoint::client {

template <class RequestType, class ResponseType>
struct Method {
  using Request = RequestType;
  using Response = ResponseType;
  std::string_view path;
  bool changes = false;    ///< it is sent with an idempotency key
  bool only_once = false;  ///< the server takes no key for it: sent again only while nothing of it can have been done
};

/// Whether a second time would not be the same as once. Overloaded where the request decides.
template <class Request, class Response>
bool changes(const Method<Request, Response>& method, const Request&) {
  return method.changes;
}

/// CallOptions::changes_last. Overloaded where there are such requests.
template <class Request, class Response>
bool changes_last(const Method<Request, Response>&, const Request&) {
  return false;
}

/// A key that nobody has used before: 32 hexadecimal digits.
std::string new_idempotency_key();

template <class M>
using Answered = std::function<void(Result<typename M::Response> answer)>;

/// options.repeatable and .once are chosen here. If a key is set, it stays: with it, the same call may be made again
/// later, by another process too.
template <class M>
CallId call(Channel& channel, const M& method, const typename M::Request& request, CallOptions options, Answered<M> done) {
  if (!changes(method, request))
    options.repeatable = true;
  else if (method.only_once)
    options.repeatable = false;
  else
    options.once = true, options.changes_last = changes_last(method, request);
  return channel.call(method.path, request.SerializeAsString(), std::move(options), [done = std::move(done)](Status status, std::string bytes) {
    if (!status.is_ok()) return done(std::move(status));
    typename M::Response response;
    if (!parse_answer(bytes, response)) return done(Status::internal("the answer is malformed: " + std::string(response.GetTypeName())));
    done(std::move(response));
  });
}

}  // namespace rallypoint::client
