#include "client/client.h"

#include <unistd.h>

#include "raft/base/check.h"

namespace rallypoint::client {
namespace {

template <class... Arguments>
void move_to_thread(CallbackThread& thread, std::function<void(Arguments...)>& hook) {
  if (!hook) return;
  const auto original = std::make_shared<std::function<void(Arguments...)>>(std::move(hook));
  hook = [&thread, original](Arguments... arguments) { thread.post(nullptr, [=] { (*original)(arguments...); }); };
}

}  // namespace

Client::Client(ChannelOptions options, Timers& timers) : timers_(timers), process_id_(::getpid()), threads_(std::make_unique<Threads>()) {
  move_to_thread(callbacks(), options.hooks.on_log);
  move_to_thread(callbacks(), options.hooks.on_connection);
  channel_ = std::make_unique<Channel>(loop(), std::move(options), timers);
  threads_->io = std::thread([this] { loop().run(); });
}

Client::~Client() {
  if (is_inherited()) {
    // The sockets and the epoll set are shared with the parent, so the child must not shut them down.
    (void)channel_.release();
    (void)threads_.release();
    return;
  }
  require_other_thread();
  callbacks().stop();
  boost::asio::post(loop(), [this] { channel_.reset(); });  // behind calls that are still on their way to it
  threads_->work.reset();
  threads_->io.join();
}

bool Client::is_io_thread() const { return threads_->loop.get_executor().running_in_this_thread(); }

bool Client::is_inherited() const { return ::getpid() != process_id_; }

Status Client::prepare_to_wait() const {
  if (is_inherited()) return Status::failed_precondition("the client was created before fork(); create a new one in this process");
  if (is_io_thread()) return Status::failed_precondition("a handler on the client's I/O thread cannot wait for the cluster; use async_call() there");
  threads_->callbacks.resume_io();
  return Status::ok();
}

void Client::require_other_thread() const {
  const Status status = prepare_to_wait();
  RALLY_CHECK(status.is_ok(), "status", status);
}

Result<std::optional<mvccpb::KeyValue>> Client::get(std::string_view key, const GetOptions& options) {
  auto answer = range(key, options);
  if (!answer.is_ok()) return answer.status();
  if (answer->kvs().empty()) return std::optional<mvccpb::KeyValue>();
  return std::optional(std::move(*answer->mutable_kvs(0)));
}

Result<pb::RangeResponse> Client::range(std::string_view key, const GetOptions& options) { return call(kRange, range_request(key, options)); }

Result<pb::PutResponse> Client::put(std::string_view key, std::string_view value, const PutOptions& options) {
  return call(kPut, put_request(key, value, options));
}

Result<pb::DeleteRangeResponse> Client::del(std::string_view key, const DeleteOptions& options) { return call(kDeleteRange, delete_request(key, options)); }

Result<pb::TxnResponse> Client::txn(const Txn& txn) { return call(kTxn, txn.request()); }

Result<pb::CompactionResponse> Client::compact(int64_t revision, bool physical) {
  pb::CompactionRequest request;
  request.set_revision(revision);
  request.set_physical(physical);
  return call(kCompact, request);
}

Result<pb::MemberListResponse> Client::members() {
  pb::MemberListRequest request;
  request.set_linearizable(true);
  return call(kMemberList, request);
}

Result<pb::StatusResponse> Client::status() { return call(kStatus, {}); }

std::string Client::endpoint() {
  if (is_inherited()) return {};
  return run([this] { return channel_ ? channel_->endpoint() : std::string(); });
}

void Client::set_endpoints(std::vector<std::string> endpoints) {
  if (is_inherited()) return;
  run([this, &endpoints] {
    if (channel_) channel_->set_endpoints(std::move(endpoints));
  });
}

Status Client::sync_endpoints() {
  const auto answer = members();
  RALLY_RETURN_IF_ERROR(answer.status());
  std::vector<std::string> endpoints;
  for (const pb::Member& member : answer->members())
    if (!member.islearner()) endpoints.insert(endpoints.end(), member.clienturls().begin(), member.clienturls().end());
  if (endpoints.empty()) return Status::failed_precondition("no member of the cluster tells a client URL");
  set_endpoints(std::move(endpoints));
  return Status::ok();
}

}  // namespace rallypoint::client
