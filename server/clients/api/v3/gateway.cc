#include "server/clients/api/v3/gateway.h"

#include <algorithm>
#include <atomic>
#include <array>
#include <chrono>
#include <list>
#include <map>
#include <memory>
#include <optional>
#include <utility>
#include <vector>

#include "raft/base/json_string.h"
#include "raft/base/reason.h"
#include "server/common/protocol/v2_json.h"
#include "server/clients/api/v3/gateway_jobs.h"
#include "server/clients/api/v3/handler.h"
#include "server/clients/rpc/grpc_timeout.h"

namespace rallypoint::server::v3 {
namespace {

constexpr std::string_view kJson = "application/json";
/// A call converts further messages while those that it is converting have less than this.
constexpr size_t kPrintAheadBytes = 2 << 20;

std::string_view reason_of(int http_status) {
  switch (http_status) {
    case 400: return "Bad Request";
    case 401: return "Unauthorized";
    case 403: return "Forbidden";
    case 404: return "Not Found";
    case 405: return "Method Not Allowed";
    case 409: return "Conflict";
    case 429: return "Too Many Requests";
    case 499: return "Client Closed Request";
    case 501: return "Not Implemented";
    case 503: return "Service Unavailable";
    case 504: return "Gateway Timeout";
    default: return "Internal Server Error";
  }
}

/// The reason is a header, because clients of etcd may refuse a body with unknown fields.
void respond_error(Responder& responder, int http_status, Code code, std::string_view message, Reason reason = Reason::kNone) {
  std::string& body = responder.scratch();
  body += R"({"error":)";
  append_json_string(body, message);
  body += R"(,"message":)";
  append_json_string(body, message);
  body += R"(,"code":)" + std::to_string(static_cast<int>(code)) + R"(,"details":[]})";
  ResponseHead head(http_status, kJson);
  if (reason != Reason::kNone) head.add(kReasonTrailer, reason_name(reason));
  responder.respond(head, body);
}

/// A net loop's queue for jobs of this size. It lives as long as it has jobs. One thread may serve several loops.
std::shared_ptr<JobQueue> job_queue(const ReplySink* loop, size_t bytes) {
  thread_local std::map<const ReplySink*, std::array<std::weak_ptr<JobQueue>, 2>> queues;
  std::weak_ptr<JobQueue>& current = queues[loop][JobQueue::is_very_long(bytes) ? 1 : 0];
  auto queue = current.lock();
  if (queue == nullptr) current = queue = std::make_shared<JobQueue>();
  return queue;
}

/// One call of a method, as its handler sees it.
class GatewayCall final : public Exchange, public Rpc {
 public:
  GatewayCall(const RpcMethod& method, const HttpRequest& request, Responder& responder, Backend& backend)
      : method_(method), request_(request), responder_(responder), backend_(backend), handler_(method.make(*this)) {
    counted_.begin(*method.counts);
    meter_.add_request(request.body.size());
  }

  /// Gives the handler the body's messages. May be over when it returns.
  void start() {
    // The node answers before the caller's end; a stream lasts as long as its client.
    if (const std::string_view timeout = metadata("grpc-timeout"); !timeout.empty()) {
      const auto time = parse_grpc_timeout(timeout);
      if (!time) return fail(Status::invalid_argument(std::string(kMalformedTimeout)));
      time_left_ = *time;
      // One that waits for others makes many steps, and between them nobody looks at the time.
      if (method_.held) {
        constexpr std::chrono::microseconds kLongest = std::chrono::hours(24 * 365);  // more has no room in nanoseconds
        end_ = std::chrono::steady_clock::now() + std::min(std::chrono::microseconds(time->us), kLongest);
        wake_after(*time);
      }
    }
    const bool is_long = ParseJob::is_long(request_.body);
    if (is_long && !account().admits(Pool::kWaiting, request_.body.size())) return fail(kTooManyRequests);
    parsing_ = std::make_shared<ParseJob>();
    parsing_->type = method_.request;
    parsing_->is_stream = method_.client_streams;
    const bool can_move = is_long && request_.body_storage != nullptr;
    parsing_->rest = can_move ? Bytes(std::move(*request_.body_storage)) : Bytes::copy_of(request_.body);
    if (is_long) return run_aside(parsing_, request_.body.size());
    parsing_->run();
    give_parsed();
  }

  // ---- what the session tells ----
  void on_reply(Reply&& reply) override {
    if (!std::holds_alternative<std::monostate>(reply.body)) {
      if (!over_) handler_->on_reply(std::move(reply));
      return;
    }
    on_writable();
  }
  void on_writable() override {
    write_printed();
    // The next messages of the request wait too, because each has an answer.
    if (!over_ && !is_backed_up() && parsing_ != nullptr && parsing_->is_done) give_parsed();
    if (!over_ && !is_backed_up()) handler_->on_writable();
  }
  void on_wake() override {
    if (over_) return;
    if (end_ && std::chrono::steady_clock::now() >= *end_) return fail({Code::kDeadlineExceeded, "context deadline exceeded"});
    if (end_) wake_after(Duration::seconds(3600));  // The handler may replace this with an earlier time.
    handler_->on_wake();
  }
  void on_gone() override {
    if (over_) return;
    over_ = true;
    counted_.end(Code::kCancelled);
    meter_.flush(peer(), caller());
    handler_->on_cancel();
  }
  bool lasts() const override { return (method_.server_streams && !method_.is_finite) || method_.held; }

  // ---- what the handler tells ----
  void send(const Bytes& message, std::string_view own_part) override {
    if (method_.server_streams) method_.counts->sent.fetch_add(1, std::memory_order_relaxed);
    const auto job = unprinted_.emplace_back(std::make_shared<PrintJob>());
    job->type = method_.response;
    job->is_stream = method_.server_streams;
    job->message = message;
    job->own_part = own_part;
    printing_charge_.add(memory_of(*job));
    write_printed();
  }
  void finish(Status status) override {
    over_ = true;
    if (status.is_ok() && unreadable_) status = Status::internal(std::string(kNoUtf8));
    counted_.end(status.code());
    report_result(static_cast<int>(status.code()));
    status_ = std::move(status);
    write_printed();
  }
  size_t queued_bytes() const override { return responder_.queued_bytes() + printing_charge_.bytes(); }
  bool is_backed_up() const override { return printing_charge_.bytes() > kRpcStreamHighWater || responder_.is_backed_up(); }
  Call call() override { return call_.token == 0 ? new_call() : Call{call_.sink, call_.token, caller(), account()}; }
  Call new_call() override {
    call_ = responder_.new_call();
    call_.caller = caller();
    if (token_for_jobs_ == nullptr) return call_;
    *token_for_jobs_ = call_.token;
    // A job may just have reported to the former call, whose replies the session drops.
    if (!printing_.empty()) run_aside(std::shared_ptr<PrintJob>(), 0);
    return call_;
  }
  void submit(Request&& request) override {
    counted_.on_submit(request);
    responder_.submit(std::move(request));
  }
  std::string_view metadata(std::string_view name) const override { return request_.field(name); }
  const ClientPeer& peer() const override { return responder_.peer(); }
  Account account() const override { return responder_.account(); }
  bool is_from_foreign_page() const override { return responder_.is_from_foreign_page(); }
  Duration time_left() const override { return time_left_; }
  Backend& backend() override { return backend_; }
  void wake_after(Duration delay) override {
    if (end_) delay = std::min(delay, Duration::micros(std::chrono::duration_cast<std::chrono::microseconds>(*end_ - std::chrono::steady_clock::now()).count()));
    responder_.wake_after(std::max(delay, Duration()));
  }

 private:
  /// An empty reply reports the end. The job is freed, and does not run, if the client goes before its turn.
  template <class Job>
  void run_aside(const std::shared_ptr<Job>& job, size_t bytes) {
    if (token_for_jobs_ == nullptr) token_for_jobs_ = std::make_shared<std::atomic<uint64_t>>(call().token);
    const auto queue = job_queue(call_.sink, bytes);
    queue->add(bytes, [sink = call_.sink, token = token_for_jobs_, weak = std::weak_ptr(job)] {
      if (const auto wanted = weak.lock()) wanted->run();
      std::vector<Reply> batch(1);
      batch[0].token = *token;
      sink->deliver(std::move(batch));
    });
    responder_.run_aside([queue] { queue->run_next(); }, JobQueue::is_very_long(bytes));
  }
  void give_parsed() {
    const auto job = std::exchange(parsing_, nullptr);
    for (const std::string& message : job->messages) {
      if (method_.client_streams) method_.counts->received.fetch_add(1, std::memory_order_relaxed);
      counted_.on_message(*this, message);
      handler_->on_message(message);
      if (over_) return;
    }
    if (!job->status.is_ok()) return fail(job->status);
    if (!job->rest.empty()) {
      job->is_done = false;
      run_aside(parsing_ = job, job->rest.size());
    } else if (method_.client_streams) {
      handler_->on_half_close();
    }
  }
  static size_t memory_of(const PrintJob& job) { return sizeof job + job.message.size(); }
  /// Writes the messages that are ready, in order, and then the end. A message is converted only when the
  /// connection has room, so one large revision of a watch goes at the client's pace.
  void write_printed() {
    for (;;) {
      if (!printing_.empty() && printing_.front()->is_done) {
        write_message(*printing_.front());
        printing_.pop_front();
      } else if (!unprinted_.empty() && printing_bytes_ < kPrintAheadBytes && !responder_.is_backed_up()) {
        printing_.splice(printing_.end(), unprinted_, unprinted_.begin());
        const std::shared_ptr<PrintJob>& job = printing_.back();
        printing_bytes_ += memory_of(*job);
        job->is_long() ? run_aside(job, job->message.size()) : job->run();
      } else {
        break;
      }
    }
    if (printing_.empty() && unprinted_.empty() && status_) write_end(*std::exchange(status_, std::nullopt));
  }
  void write_message(PrintJob& job) {
    printing_bytes_ -= memory_of(job);
    printing_charge_.set_while_read(printing_charge_.bytes() - memory_of(job));
    meter_.flush(peer(), caller(), job.json.size());
    if (job.json.empty()) {
      unreadable_ = true;
    } else if (!method_.server_streams) {
      answer_ = Bytes(std::move(job.json));
    } else {
      if (!responder_.is_streaming()) responder_.begin_stream(ResponseHead(200, kJson));
      responder_.stream_part(job.json);
    }
  }
  void write_end(Status status) {
    meter_.flush(peer(), caller());
    if (status.is_ok() && unreadable_) status = Status::internal(std::string(kNoUtf8));
    if (!responder_.is_streaming()) {
      if (!status.is_ok()) return respond_error(responder_, http_status_of(status.code()), status.code(), status.message(), status.reason());
      if (!method_.server_streams) return responder_.respond_shared(ResponseHead(200, kJson), std::exchange(answer_, {}), /*is_exclusive=*/true);
      responder_.begin_stream(ResponseHead(200, kJson));
    } else if (!status.is_ok()) {
      responder_.stream_part(error_line(status));
    }
    responder_.end_stream();
  }
  /// What the handler has not been told, and need not be.
  void fail(const Status& status) {
    handler_->on_cancel();
    finish(status);
  }
  static std::string error_line(const Status& status) {
    const int http_status = http_status_of(status.code());
    const std::string code = std::to_string(static_cast<int>(status.code()));
    std::string line = R"({"error":{"grpc_code":)" + code + R"(,"http_code":)" + std::to_string(http_status) + R"(,"message":)";
    append_json_string(line, status.message());
    line += R"(,"http_status":")" + std::string(reason_of(http_status)) + R"(","code":)" + code + R"(,"details":[]}})" + "\n";
    return line;
  }

  const RpcMethod& method_;
  const HttpRequest request_;  // its views live until the answer
  Responder& responder_;
  Backend& backend_;
  CountedCall counted_;
  ClientMeter meter_{method_.path};
  Call call_;
  Duration time_left_;  // as of the request, which goes to the node at once
  std::optional<std::chrono::steady_clock::time_point> end_;  // of one that may wait for longer than that
  Bytes answer_;  // of a method with one
  bool over_ = false;
  bool unreadable_ = false;  // part of the answer
  static constexpr std::string_view kNoUtf8 = "the answer has text that is no UTF-8";
  std::shared_ptr<std::atomic<uint64_t>> token_for_jobs_;  // of call_, once a job has run aside
  std::shared_ptr<ParseJob> parsing_;
  std::list<std::shared_ptr<PrintJob>> printing_;   // begun, and not written yet
  std::list<std::shared_ptr<PrintJob>> unprinted_;  // they follow printing_
  size_t printing_bytes_ = 0;
  Charge printing_charge_{account(), Pool::kAnswers};  // of both lists
  std::optional<Status> status_;  // the end, while it waits for the messages
  const std::unique_ptr<RpcHandler> handler_;  // the last to be made: it knows us
};

}  // namespace

int http_status_of(Code code) {
  switch (code) {
    case Code::kOk: return 200;
    case Code::kInvalidArgument:
    case Code::kOutOfRange:
    case Code::kFailedPrecondition: return 400;  // 412 on 3.4
    case Code::kUnauthenticated: return 401;
    case Code::kPermissionDenied: return 403;
    case Code::kNotFound: return 404;
    case Code::kAlreadyExists:
    case Code::kAborted: return 409;
    case Code::kResourceExhausted: return 429;
    case Code::kCancelled: return 499;
    case Code::kUnimplemented: return 501;
    case Code::kUnavailable: return 503;
    case Code::kDeadlineExceeded: return 504;
    case Code::kUnknown:
    case Code::kInternal:
    case Code::kDataLoss:
    case Code::kOutcomeUnknown: return 500;
  }
  return 500;
}

GatewayHandler::GatewayHandler(const RpcTable& table, Backend& backend, std::string prefix, Api api) : backend_(backend), prefix_(std::move(prefix)) {
  for (const auto& method : table.methods())
    if (method->path.starts_with("/rallypoint.") == (api == Api::kRallypoint))
      for (std::string_view path : method->gateway_paths) RALLY_CHECK(methods_.emplace(path, method.get()).second, "path", path);
}

void GatewayHandler::handle(const HttpRequest& request, Responder& responder) const {
  const auto method = methods_.find(request.path.substr(prefix_.size()));
  if (method == methods_.end()) return respond_error(responder, 404, Code::kNotFound, "Not Found");
  if (request.method != "POST") return respond_error(responder, 405, Code::kUnimplemented, "Method Not Allowed");
  auto call = std::make_unique<GatewayCall>(*method->second, request, responder, backend_);
  GatewayCall& started = *call;
  responder.keep(std::move(call));
  started.start();
}

}  // namespace rallypoint::server::v3
