// The part of the gate for RPCs, over gRPC and through the JSON gateway.

#include <google/protobuf/descriptor.h>
#include <google/protobuf/io/coded_stream.h>
#include <google/protobuf/wire_format_lite.h>

#include <algorithm>
#include <list>
#include <map>
#include <optional>
#include <utility>
#include <vector>

#include "raft/base/known_texts.h"
#include "raft/base/movable.h"
#include "server/clients/api/gate.h"
#include "server/clients/api/v3/handler.h"

namespace rallypoint::server {
namespace {

/// Only fields with these names are audited, so a new field cannot leak a value or a secret.
constexpr std::string_view kAuditedFields[] = {
    "key", "range_end", "name", "user",     "role",     "permType", "run",         "job",   "operation",
    "to",  "ID",        "id",   "targetID", "peerURLs", "action",   "no_password", "nodes", "drained"};

/// Lists the keys and names in an encoded request. It reads the wire form, so large values are not copied.
class AuditedFields {
 public:
  /// Replaces the record's list. That of a caller who was admitted is complete, so no key can hide behind
  /// others.
  static void list_in(AuditRecord& record, const google::protobuf::Descriptor& type, std::string_view message,
                      bool is_admitted) {
    record.objects.clear();
    if (!AuditedFields(record, is_admitted).scan(type, message, 0)) record.add_object("incomplete", "true");
  }

 private:
  using Field = google::protobuf::FieldDescriptor;
  using Wire = google::protobuf::internal::WireFormatLite;
  /// At these limits the list of any other caller ends with "incomplete".
  static constexpr int kFieldsMax = 2048;
  static constexpr size_t kListBytesMax = 16 << 10;
  /// A request of the default size limit cannot fill this, even with keys that JSON makes six times as long.
  static constexpr size_t kAdmittedListBytesMax = 12 << 20;
  /// Protobuf refuses a deeper message.
  static constexpr int kDepthMax = 100;

  AuditedFields(AuditRecord& record, bool is_admitted) : record_(record), is_admitted_(is_admitted) {}

  bool scan(const google::protobuf::Descriptor& type, std::string_view message, int depth) {
    google::protobuf::io::CodedInputStream input(reinterpret_cast<const uint8_t*>(message.data()),
                                                 static_cast<int>(message.size()));
    // A field that is not repeated may still occur a million times, and its last value counts.
    std::map<const Field*, std::string_view> last_of_duplicates;
    std::vector<const Field*> seen;
    while (const uint32_t tag = input.ReadTag()) {
      const bool is_long = is_admitted_ ? record_.objects.size() > kAdmittedListBytesMax
                                        : ++fields_ > kFieldsMax || record_.objects.size() > kListBytesMax;
      if (depth > kDepthMax || is_long) return false;
      const Field* field = type.FindFieldByNumber(Wire::GetTagFieldNumber(tag));
      const Wire::WireType form = Wire::GetTagWireType(tag);
      if (uint64_t number = 0; field != nullptr && form == Wire::WIRETYPE_VARINT) {
        if (!input.ReadVarint64(&number)) return false;
        add_number(*field, number);
      } else if (int size = 0; field != nullptr && form == Wire::WIRETYPE_LENGTH_DELIMITED) {
        if (!input.ReadVarintSizeAsInt(&size) || !input.Skip(size)) return false;
        const std::string_view bytes = message.substr(input.CurrentPosition() - size, size);
        if (field->message_type() != nullptr) {
          if (!scan(*field->message_type(), bytes, depth + 1)) return false;
        } else if (std::ranges::find(seen, field) != seen.end()) {
          last_of_duplicates[field] = bytes;
        } else {
          if (!field->is_repeated()) seen.push_back(field);
          add(*field, bytes);
        }
      } else if (!Wire::SkipField(&input, tag)) {
        return false;
      }
    }
    for (const auto& [field, bytes] : last_of_duplicates) add(*field, bytes);
    return true;
  }

  void add_number(const Field& field, uint64_t number) {
    const auto* named = field.enum_type() != nullptr
                            ? field.enum_type()->FindValueByNumber(static_cast<int>(number))
                            : nullptr;
    add(field, named != nullptr ? named->name() : std::to_string(number));
  }

  void add(const Field& field, std::string_view value) {
    if (!value.empty() && std::ranges::count(kAuditedFields, field.name()) != 0)
      record_.add_object(field.name(), value);
  }

  AuditRecord& record_;
  const bool is_admitted_;
  int fields_ = 0;
};

/// The result of the request that an encoded WatchResponse answers. Nothing for events and other news.
std::optional<Code> result_of_watch_request(std::string_view response) {
  using Wire = google::protobuf::internal::WireFormatLite;
  using Response = etcdserverpb::WatchResponse;
  google::protobuf::io::CodedInputStream input(reinterpret_cast<const uint8_t*>(response.data()),
                                               static_cast<int>(response.size()));
  // Events may be large, so only an answer is parsed.
  for (uint32_t tag = input.ReadTag(); Wire::GetTagFieldNumber(tag) != Response::kCreatedFieldNumber;
       tag = input.ReadTag())
    if (tag == 0 || Wire::GetTagFieldNumber(tag) == Response::kEventsFieldNumber ||
        !Wire::SkipField(&input, tag))
      return std::nullopt;
  Response created;
  created.ParseFromArray(response.data(), static_cast<int>(response.size()));
  if (!created.canceled()) return Code::kOk;
  const Code code = known_texts::watch_refusal(created.cancel_reason()).code();
  return code == Code::kCancelled ? Code::kInvalidArgument : code;
}

/// A call that is held learns so soon that the member has recovered.
constexpr Duration kRecheckInterval = Duration::millis(50);

}  // namespace

/// An RPC that is audited, may be refused, or waits for its admission. Its handler is made only after that.
class Gate::GuardedRpc final : public RpcHandler {
 public:
  GuardedRpc(Gate& gate, const RpcMethod& method, const RpcMethod::Make& make, Rpc& rpc, Admission admission)
      : gate_(gate),
        method_(method),
        make_(make),
        rpc_(rpc),
        admission_(std::move(admission)),
        audited_(gate.begin_audit(rpc, method.path)) {
    // The transports destroy a finished handler only after its functions have returned.
    rpc.observe_result([this](int code) {
      is_finished_ = true;
      if (code == static_cast<int>(Code::kUnavailable)) expect_return();
      if (audited_) std::exchange(audited_, nullptr)->record.result = code_name(static_cast<Code>(code));
    });
  }

  void on_message(std::string_view message) override {
    if (!has_begun_) {
      begin(message);
      if (audited_ && !handler_) AuditedFields::list_in(audited_->record, *method_.request, message, false);
    }
    if (handler_) return pass_on(message);
    if (!count_waiting(message)) {
      on_cancel();
      return rpc_.finish(v3::kTooManyRequests);
    }
    waiting_.emplace_back(message);
  }
  void on_half_close() override {
    if (!has_begun_) begin({});
    is_half_closed_ = true;
    if (handler_) handler_->on_half_close();
  }
  void on_reply(Reply&& reply) override {
    if (const auto* parts = std::get_if<WatchParts>(&reply.body)) audit_answers(*parts);
    if (handler_) return handler_->on_reply(std::move(reply));
    if (const std::optional<Status> decision = admission_.on_reply(reply)) on_decision(*decision);
  }
  void on_writable() override {
    if (handler_) handler_->on_writable();
  }
  void on_wake() override {
    if (handler_) return handler_->on_wake();
    if (!std::exchange(is_held_, false)) return;
    const ServiceState state = gate_.backend_.service_state();
    // The check parses the request, so a long hold repeats it only after a change.
    const bool is_unchanged = hold_left_.us > 0 && state == held_in_;
    if (!is_unchanged && !must_refuse(state, waiting_.empty() ? std::string_view() : waiting_.front()))
      return admit();
    if (hold_left_.us > 0) return hold_while_not_current(hold_left_, state);
    if (has_returned_) return admit();
    remember_refusal();
    rpc_.finish(refusal(state));
  }
  void on_not_current(ServiceState state) override {
    if (has_returned_ &&
        rpc_.now() - try_.arrived < std::max(stay_of_returned_call(state.freshness), try_.hold)) {
      if (is_watch()) rpc_.returning_calls()->on_returned_stream(rpc_.now());
      return;
    }
    // A write that has returned would fail if it were sent away again.
    const bool is_write = !is_repeated() && !method_.held;
    if (has_returned_ && is_write && v3::failover_of(rpc_, state) == v3::Failover::kEtcdGo) return;
    if (handler_) {
      handler_->on_not_current(state);
    } else if (has_begun_ && !is_held_ && !waiting_.empty() &&
               (must_refuse(state, waiting_.front()) || loses_lease_by_waiting(state))) {
      admission_.cancel();  // It waits for a read index.
      rpc_.finish(refusal(state));
    }
  }
  void on_cancel() override {
    if (handler_) return handler_->on_cancel();
    if (has_begun_ && !is_held_) admission_.cancel();
  }
  /// A waiting member opens its ports anew when it joins. Without a cluster, it has executed nothing.
  [[nodiscard]] Status error_at_stop(const char* why) const override {
    const ServiceState waiting{Freshness::kNoData, /*sends_away=*/true};
    if (gate_.backend_.cluster_id() == 0 && must_refuse(waiting, {})) return refusal(waiting);
    return is_held_ ? refusal(held_in_) : Status::unavailable(why);
  }

 private:
  [[nodiscard]] bool is_watch() const {
    return method_.response == etcdserverpb::WatchResponse::descriptor();
  }

  [[nodiscard]] bool is_keep_alive() const {
    return method_.request == etcdserverpb::LeaseKeepAliveRequest::descriptor();
  }
  [[nodiscard]] bool loses_lease_by_waiting(ServiceState state) const {
    return is_keep_alive() && state.freshness != Freshness::kBehind &&
           v3::failover_of(rpc_) != v3::Failover::kNone;
  }

  /// Returns false if too much waits.
  bool count_waiting(std::string_view text) {
    if (method_.client_streams) charge_.add(text.size() + sizeof(std::string));
    return rpc_.account().admits(Pool::kWaiting, text.size());
  }

  [[nodiscard]] bool must_refuse(ServiceState state, std::string_view message) const {
    return state.sends_away &&
           v3::is_refused(v3::failover_of(rpc_, state), method_, message, state.freshness);
  }

  /// True if the call only reads, so that the Go client loses nothing when it is ended at any time.
  [[nodiscard]] bool is_repeated() const {
    return is_watch() || method_.request == etcdserverpb::RangeRequest::descriptor();
  }

  [[nodiscard]] Status refusal(ServiceState state) const {
    return v3::unexecuted_error(v3::failover_of(rpc_, state), state.freshness, is_repeated());
  }

  void begin(std::string_view message) {
    has_begun_ = true;
    const ServiceState state = gate_.backend_.service_state();
    try_.arrived = rpc_.now();
    if (resets_watch(state)) {
      if (audited_) AuditedFields::list_in(audited_->record, *method_.request, message, false);
      return rpc_.finish_unprocessed(refusal(state));
    }
    if (!must_refuse(state, message)) return admit();
    has_returned_ = has_no_other_member(state, message);
    Duration time = try_.hold;
    if (has_returned_) {
      // The node keeps a call until its deadline. Without one, only the rest of a longer hold is spent here.
      if (try_.deadline || time <= gate_.request_timeout_) return admit();
      time = {time.us - gate_.request_timeout_.us};
    }
    hold_while_not_current(time, state);
  }

  void hold_while_not_current(Duration time, ServiceState state) {
    const Duration step = std::min(time, kRecheckInterval);
    hold_left_ = {time.us - step.us};
    is_held_ = true;
    held_in_ = state;
    rpc_.wake_after(step);
  }

  void remember_refusal() {
    if (ReturningCalls* calls = rpc_.returning_calls()) calls->on_refusal(try_, rpc_.now());
  }

  /// The Go client may try again. A call that was served as a last resort keeps its count of tries.
  void expect_return() {
    if (has_returned_) remember_refusal();
    if (is_keep_alive()) v3::divert_renewals(rpc_);
  }

  /// Counts a new watch of the Go client. Returns true if gRPC should take it to the next endpoint.
  bool resets_watch(ServiceState state) {
    ReturningCalls* calls = rpc_.returning_calls();
    return is_watch() && state.sends_away && calls != nullptr &&
           v3::failover_of(rpc_) == v3::Failover::kEtcdGo && calls->should_reset_watch(rpc_.now());
  }

  /// Our client says so itself. For the Go client, this counts the tries of the call.
  bool has_no_other_member(ServiceState state, std::string_view message) {
    // A watch can return for ever, and "no leader" would end it while its client connects to another member.
    const bool can_serve =
        is_watch() ? !v3::is_like_stopped_etcd(state) : state.freshness != Freshness::kNoData;
    if (v3::failover_of(rpc_, state) == v3::Failover::kOwn)
      return can_serve && rpc_.metadata(kMovableMetadata) == kMovableReturned;
    ReturningCalls* calls = rpc_.returning_calls();
    if (calls == nullptr) return false;
    const Instant now = rpc_.now();
    const Duration left = rpc_.time_left();
    const std::hash<std::string_view> hash;
    try_ = {.hash = hash(method_.path) ^ hash(message),
            .patience = v3::patience_of_go_client(method_, left, gate_.request_timeout_),
            .is_stream = is_watch()};
    if (left.us != 0) try_.deadline = now + left;
    calls->on_revision(v3::revision_named_in(method_, message));
    try_ = calls->on_arrival(try_, now);
    if (state.freshness == Freshness::kNoData && !is_watch())
      try_.hold = v3::hold_without_data(try_, left, state.has_leader);
    // A member that is only behind answers late, which is better than no answer. Any other would keep the
    // call for so long that the other members forget it.
    const bool answers_late = state.freshness == Freshness::kBehind;
    const bool has_returned = try_.has_no_other_member() ||
                              (answers_late && !is_watch() && try_.keeps_returning()) ||
                              ((answers_late || is_watch()) && calls->depends_on_member(now));
    if (!can_serve || !has_returned) return false;
    if (is_watch()) calls->on_returned_stream(now);
    // If this member applies nothing, a write of keys without a deadline would time out. Refusals last as
    // long, and are harmless if the equal writes are a loop of the program.
    const bool writes_keys = method_.path.starts_with("/etcdserverpb.KV/") && !is_repeated();
    return try_.deadline || !writes_keys || answers_late;
  }

  void admit() {
    if (admission_.try_at_once()) return on_decision(Status::ok());
    admission_.begin(rpc_.call());
  }

  void on_decision(const Status& decision) {
    if (audited_) audited_->set_user(current_policy(gate_.backend_), rpc_.caller(), admission_);
    // As in etcd, a watch stream stays open and the node cancels each watch with the reason. Clients look for
    // it there, and etcd's Go client hangs if the stream ends right after such a message.
    const bool node_refuses = is_watch() && decision == current_policy(gate_.backend_).refusal(rpc_.caller());
    if (!decision.is_ok() && !node_refuses) return rpc_.finish(decision);
    is_admitted_ = decision.is_ok() && method_.permission != Permission::kOpen;
    handler_ = make_(rpc_);
    charge_.set(0);
    for (const std::string& message : std::exchange(waiting_, {}))
      if (!is_finished_) pass_on(message);
    if (is_half_closed_ && !is_finished_) handler_->on_half_close();
  }

  void pass_on(std::string_view message) {
    const bool is_first = !std::exchange(has_passed_message_, true);
    if (audited_ && is_first)
      AuditedFields::list_in(audited_->record, *method_.request, message, is_admitted_);
    // A stream may last for weeks, so its start has a line too. So has each further request for a watch.
    if (audited_ && method_.server_streams && (is_first || is_watch())) {
      AuditRecord record = line_of_stream("Requested");
      AuditedFields::list_in(record, *method_.request, message, is_admitted_);
      if (is_first || !record.objects.empty()) gate_.audit_log_->add(record);
      if (creates_watch(message) && !count_waiting(unanswered_watches_.emplace_back(record.objects))) {
        handler_->on_cancel();
        return rpc_.finish(v3::kTooManyRequests);
      }
    }
    handler_->on_message(message);
  }

  [[nodiscard]] AuditRecord line_of_stream(const char* result) const {
    const AuditRecord& stream = audited_->record;
    return {stream.address, stream.user, stream.claimed, stream.run_token, stream.action, {}, result};
  }

  [[nodiscard]] bool creates_watch(std::string_view message) const {
    etcdserverpb::WatchRequest request;
    return is_watch() && request.ParseFromArray(message.data(), static_cast<int>(message.size())) &&
           request.has_create_request();
  }

  /// The node answers the requests for watches in their order.
  void audit_answers(const WatchParts& answers) {
    for (const WatchPart& part : answers.parts) {
      if (!audited_ || unanswered_watches_.empty()) return;
      const std::optional<Code> result = result_of_watch_request(part.response.view());
      if (!result) continue;
      AuditRecord record = line_of_stream(code_name(*result));
      record.objects = std::move(unanswered_watches_.front());
      unanswered_watches_.pop_front();
      charge_.set(charge_.bytes() - record.objects.size() - sizeof(std::string));
      gate_.audit_log_->add(record);
    }
  }

  Gate& gate_;
  const RpcMethod& method_;
  const RpcMethod::Make& make_;
  Rpc& rpc_;
  Admission admission_;
  std::shared_ptr<AuditedRequest> audited_;
  std::unique_ptr<RpcHandler> handler_;  ///< Null until the RPC is admitted.
  std::vector<std::string> waiting_;     ///< The messages until then.
  /// Of a stream's messages and watches that wait. The transport charges the request of any other call.
  Charge charge_{rpc_.account(), Pool::kWaiting};
  std::list<std::string> unanswered_watches_;  ///< The objects of each, in the order of the requests.
  bool has_begun_ = false;
  ReturningCalls::Try try_;
  bool is_held_ = false;       ///< It waits for on_wake(), and has not been executed.
  Duration hold_left_;         ///< After the next on_wake().
  ServiceState held_in_;       ///< The state in which is_held_ was set.
  bool has_returned_ = false;  ///< It is served although the member is not current.
  bool is_admitted_ = false;
  bool has_passed_message_ = false;
  bool is_half_closed_ = false;
  bool is_finished_ = false;
};

void Gate::guard(RpcTable& table) {
  for (const std::unique_ptr<RpcMethod>& row : table.methods()) {
    // Of the open methods, only logins are audited.
    if (row->permission == Permission::kOpen &&
        row->request != etcdserverpb::AuthenticateRequest::descriptor())
      continue;
    row->make = [this, &method = *row, make = row->make](Rpc& rpc) -> std::unique_ptr<RpcHandler> {
      const std::string_view token = rpc.metadata("token");
      Admission admission(authenticator_, backend_, rpc, method.permission,
                          token.empty() ? rpc.metadata("authorization") : token);
      const bool may_be_refused = backend_.service_state().sends_away || backend_.cluster_id() == 0;
      if (audit_log_ == nullptr && !may_be_refused && admission.try_at_once()) return make(rpc);
      return std::make_unique<GuardedRpc>(*this, method, make, rpc, std::move(admission));
    };
  }
}

}  // namespace rallypoint::server
