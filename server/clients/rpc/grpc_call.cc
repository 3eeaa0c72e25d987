#include "server/clients/rpc/grpc_call.h"

#include "raft/base/byte_order.h"
#include "server/clients/rpc/grpc_core.h"

namespace rallypoint::server {

void GrpcCall::queue_message(const Bytes& message, std::string_view own_part, bool is_exclusive) {
  if (finished_) return;
  const size_t size = message.size() + own_part.size();
  out_.tail().push_back('\0');
  append_big_endian(out_.tail(), static_cast<uint32_t>(size));
  if (method_->server_streams) method_->counts->sent.fetch_add(1, std::memory_order_relaxed);
  meter_.flush(peer(), caller(), size);
  queue(message, own_part, is_exclusive);
}

void GrpcCall::queue(const Bytes& shared, std::string_view own_part, bool is_exclusive) {
  out_.append(shared, is_exclusive);
  out_.tail().append(own_part);
  out_charge_.set(out_.memory_bytes());
  if (method_->server_streams && queued_bytes() > stream_high_water(account())) backed_up_ = true;
  if (!responded_) core_.respond(*this);
  else if (deferred_) deferred_ = false, nghttp2_session_resume_data(core_.session_, stream_);
}

void GrpcCall::finish(Status status) {
  if (finished_) return;
  finished_ = true;
  status_ = std::move(status);
  counted_.end(status_.code());
  meter_.flush(peer(), caller());
  report_result(static_cast<int>(status_.code()));
  if (has_short_deadline_ && !status_.is_ok()) core_.pause_input(core_.limits_.short_deadline_pause);
  core_.retire(*this);
  if (!responded_) core_.respond(*this);
  else if (deferred_) deferred_ = false, nghttp2_session_resume_data(core_.session_, stream_);
}

void GrpcCall::finish_unprocessed(Status status) {
  if (finished_) return;
  nghttp2_submit_rst_stream(core_.session_, NGHTTP2_FLAG_NONE, stream_, NGHTTP2_REFUSED_STREAM);
  responded_ = true;
  finish(std::move(status));
}

Call GrpcCall::call() { return token_ == 0 ? new_call() : Call{core_.host_.sink(), token_, caller(), account()}; }

Call GrpcCall::new_call() {
  if (token_ != 0) core_.by_token_.erase(token_);
  token_ = core_.host_.make_token();
  core_.by_token_[token_] = this;
  return {core_.host_.sink(), token_, caller(), account()};
}

void GrpcCall::submit(Request&& request) {
  counted_.on_submit(request);
  hand_over(request_charge_, request);
  core_.host_.submit(std::move(request));
}

Account GrpcCall::account() const { return core_.account_; }

std::string_view GrpcCall::metadata(std::string_view name) const {
  for (const auto& [key, value] : metadata_)
    if (key == name) return value;
  return {};
}

Duration GrpcCall::time_left() const {
  if (deadline_.us == 0) return {};
  return std::max(Duration::micros(1), deadline_ - core_.host_.now());
}

void GrpcCall::wake_after(Duration delay) {
  wake_at_ = core_.host_.now() + delay;
  core_.schedule(wake_at_, stream_);
}

ReturningCalls* GrpcCall::returning_calls() { return &core_.returning_calls_; }

void GrpcCall::divert_client() { core_.divert_client(); }

Instant GrpcCall::now() const { return core_.host_.now(); }

const ClientPeer& GrpcCall::peer() const { return core_.host_.peer(); }

Backend& GrpcCall::backend() { return core_.host_.backend(); }

}  // namespace rallypoint::server
