// The fixture for tests of a channel: members whose node is the test, and a clock that the test moves.
#pragma once

#include <gmock/gmock.h>

#include "client/channel.h"
#include "client/v3_methods.h"
#include "tests/client/support/member.h"
#include "tests/client/support/scripted_member.h"

namespace rallypoint::client {

using etcdserverpb::PutRequest;
using etcdserverpb::PutResponse;
using etcdserverpb::RangeRequest;
using etcdserverpb::RangeResponse;
using etcdserverpb::WatchRequest;
using etcdserverpb::WatchResponse;
using server::CancelCall;
using server::V3KeepAlive;
using server::V3Read;
using server::V3WatchMessage;
using server::V3Write;

inline constexpr std::string_view kPutPath = "/etcdserverpb.KV/Put", kRangePath = "/etcdserverpb.KV/Range",
                                  kWatchPath = "/etcdserverpb.Watch/Watch";

class ChannelTest : public LoopTest {
 protected:
  Channel& channel(std::vector<std::string> endpoints, ChannelOptions options = {}) {
    options.endpoints = std::move(endpoints);
    made = std::make_unique<Channel>(loop, options, time);
    return *made;
  }
  template <class T>
  std::optional<T> next(Member& member) {
    run_until([&] { return !member.backend.idle(); });
    return member.backend.next<T>();
  }
  /// Which of two has got a request.
  Member& taker_of(Member& one, Member& two) {
    EXPECT_TRUE(run_until([&] { return !one.backend.idle() || !two.backend.idle(); }));
    return one.backend.idle() ? two : one;
  }
  /// The member says this and a PING behind it; true when the client has answered that one.
  bool hears(ScriptedMember& member, std::string_view frames) {
    const std::string answer = member.say(frames);
    return run_until([&] { return member.heard().find(answer) != std::string::npos; });
  }
  static std::string put_of(const std::string& key) {
    PutRequest request;
    request.set_key(key);
    return request.SerializeAsString();
  }
  static std::string range_of(const std::string& key) {
    RangeRequest request;
    request.set_key(key);
    return request.SerializeAsString();
  }
  struct Result {
    std::optional<Status> status;
    std::string response;
    int times = 0;
  };
  Channel::Done into(Result& result) {
    return [&result](Status status, std::string response) {
      result.status = std::move(status);
      result.response = std::move(response);
      ++result.times;
    };
  }
  bool ended(const Result& result) {
    return run_until([&] { return result.status.has_value(); });
  }

  std::unique_ptr<Channel> made;
};

}  // namespace rallypoint::client
