// Observer (client/election.h): the stream that tells who leads, opened again whenever it is lost.
#include <utility>

#include "client/election.h"

namespace rallypoint::client {
namespace {

constexpr Duration kPauseFirst = Duration::millis(20), kPauseMost = Duration::millis(1000);

bool ends_observation(Code code) {
  return code == Code::kInvalidArgument || code == Code::kPermissionDenied || code == Code::kUnauthenticated || code == Code::kUnimplemented;
}

}  // namespace

struct Observer::Parts : std::enable_shared_from_this<Parts> {
  Parts(Channel& channel, std::string_view election, OnLeader on_leader, OnEnd on_end)
      : channel(channel), on_leader(std::move(on_leader)), on_end(std::move(on_end)), timer(channel.make_timer()) {
    v3electionpb::LeaderRequest message;
    message.set_name(std::string(election));
    request = message.SerializeAsString();
  }

  void open() {
    CallOptions options;
    options.metadata = {{"hasleader", "true"}};
    options.timeout = Duration::micros(-1);
    options.movable = true;
    stream = channel.open("/v3electionpb.Election/Observe", request, options,
                          {.on_message =
                               [weak = weak_from_this()](std::string_view bytes) {
                                 if (const auto self = weak.lock()) self->hear(bytes);
                               },
                           .on_end =
                               [weak = weak_from_this()](const Status& status) {
                                 if (const auto self = weak.lock()) self->lost(status);
                               }});
    stream->close_sending();
  }

  void hear(std::string_view bytes) {
    v3electionpb::LeaderResponse response;
    if (closed || !response.ParseFromArray(bytes.data(), static_cast<int>(bytes.size()))) return;
    losses = 0;
    // A stream that was opened again begins with who leads now, which may have been told; a member that lags may tell older news.
    // Fences grow from leader to leader, but a new leader may have said its word long before the old one's last.
    const std::pair<int64_t, int64_t> word(response.kv().create_revision(), response.kv().mod_revision());
    if (word <= told) return;
    told = word;
    on_leader(response);
  }

  void lost(const Status& status) {
    stream.reset();
    if (closed) return;
    if (ends_observation(status.code())) {
      closed = true;
      if (on_end) on_end(status);
      return;
    }
    timer->set(channel.now() + std::min(Duration::micros(kPauseFirst.us << std::min(losses++, 6)), kPauseMost), [this] { open(); });
  }

  Channel& channel;
  OnLeader on_leader;
  OnEnd on_end;
  const std::unique_ptr<Timer> timer;
  std::string request;
  std::shared_ptr<Stream> stream;
  std::pair<int64_t, int64_t> told;  ///< fence, and revision of the proclamation
  int losses = 0;
  bool closed = false;
};

Observer::Observer(Channel& channel, std::string_view election, OnLeader on_leader, OnEnd on_end)
    : parts_(std::make_shared<Parts>(channel, election, std::move(on_leader), std::move(on_end))) {
  parts_->open();
}

Observer::~Observer() {
  parts_->closed = true;
  parts_->timer->cancel();
  parts_->stream.reset();
}

}  // namespace rallypoint::client
