#include "client/planned_saves.h"

#include <algorithm>
#include <boost/asio/post.hpp>
#include <string>
#include <utility>
#include <vector>

#include "client/rally_methods.h"
#include "raft/base/reason.h"

namespace rallypoint::client {

bool SavePoint::should_save() {
  std::unique_lock lock(mutex_);
  end_save(lock, State::kUnconfirmed);
  changed_.wait(lock, [this] { return state_ != State::kHeld; });
  ++calls_;
  if (state_ != State::kDue || calls_ != due_) return false;
  state_ = State::kSaving;
  on_change_();
  return true;
}

void SavePoint::saved() {
  std::unique_lock lock(mutex_);
  end_save(lock, State::kSaved);
}

void SavePoint::save_failed() {
  std::unique_lock lock(mutex_);
  end_save(lock, State::kFailed);
}

void SavePoint::end_save(std::unique_lock<std::mutex>& lock, State outcome) {
  if (state_ != State::kSaving) return;
  state_ = outcome;
  on_change_();
  changed_.wait(lock, [&] { return state_ != outcome; });
}

bool SavePoint::is_over() const {
  return state() == State::kOver;
}

SavePoint::State SavePoint::state() const {
  const std::scoped_lock lock(mutex_);
  return state_;
}

uint64_t SavePoint::hold() {
  const std::scoped_lock lock(mutex_);
  state_ = State::kHeld;
  return calls_;
}

void SavePoint::release(uint64_t due) {
  const std::scoped_lock lock(mutex_);
  state_ = due == 0 ? State::kFree : State::kDue;
  due_ = due;
  changed_.notify_all();
}

void SavePoint::end() {
  const std::scoped_lock lock(mutex_);
  state_ = State::kOver;
  changed_.notify_all();
}

class NodeSaves::Parts : public std::enable_shared_from_this<Parts> {
 public:
  Parts(Channel& channel, RendezvousClient& agent, Duration timeout)
      : channel_(channel), agent_(agent), timeout_(timeout) {}

  std::shared_ptr<SavePoint> add_worker() {
    auto point = std::make_shared<SavePoint>();
    point->on_change_ = [&loop = channel_.loop(), weak = weak_from_this()] {
      boost::asio::post(loop, [weak] {
        if (const auto self = weak.lock()) self->follow_workers();
      });
    };
    if (points_.empty())
      call(channel_, kCanSave, request_for<v1::CanSaveRequest>(), {},
           Answered<decltype(kCanSave)>([](const auto&) {}));
    return points_.emplace_back(std::move(point));
  }

  void offer(uint32_t save) {
    // The answer about the last save may come later than the news of this one.
    if (stage_ == Stage::kAgreeing || stage_ == Stage::kConfirming) {
      if (save != save_) next_save_ = save;
      return;
    }
    if (save == save_) return;
    if (points_.empty() || stage_ != Stage::kIdle)
      return refuse(save,
                    points_.empty() ? "no worker calls should_save()" : "an earlier save has not ended");
    auto request = request_for<v1::AgreeRequest>(save);
    for (const auto& point : points_) request.set_calls(std::max(request.calls(), point->hold()));
    request.set_save_ms(static_cast<uint32_t>(timeout_.us / 1000));
    save_ = save;
    stage_ = Stage::kAgreeing;
    ask(kAgreeOnSave, request, [this](const v1::AgreeResponse& answer) { release(answer.call()); });
  }

  void give_notice(std::function<void()> done) {
    on_notice_end_ = std::move(done);
    notice_timer_->set(channel_.now() + timeout_, [this] { end_notice(); });
    v1::NoticeRequest request;
    request.set_run(agent_.settings().run);
    request.set_node(agent_.settings().node.name());
    request.set_incarnation(agent_.settings().node.incarnation());
    request.set_saves(!points_.empty());
    const auto on_answer = [weak = weak_from_this()](const Result<v1::RunResponse>& answer) {
      const auto self = weak.lock();
      if (self == nullptr) return;
      const v1::SaveState save = answer.is_ok() ? answer->run().save() : v1::SaveState();
      const bool is_open = save.phase() == v1::SaveState::AGREEING || save.phase() == v1::SaveState::SAVING;
      if (!is_open || (save.number() == self->save_ && self->stage_ == Stage::kIdle))
        return self->end_notice();
      self->notice_save_ = save.number();
      self->offer(save.number());
    };
    call(channel_, kGiveNotice, request, {}, Answered<decltype(kGiveNotice)>(on_answer));
  }

  /// Ends the workers' part in this round.
  void end_round() {
    for (const auto& point : std::exchange(points_, {})) point->end();
    if (call_ != 0) channel_.cancel(std::exchange(call_, 0));
    save_timer_->cancel();
    stage_ = Stage::kIdle;
    save_ = next_save_ = 0;
  }

  void end_notice() {
    notice_timer_->cancel();
    notice_save_ = 0;
    if (on_notice_end_) boost::asio::post(channel_.loop(), std::exchange(on_notice_end_, nullptr));
  }

 private:
  enum class Stage : uint8_t { kIdle, kAgreeing, kDue, kSaving, kConfirming, kCalledOff };

  template <class Request>
  [[nodiscard]] Request request_for() const {
    Request request;
    request.set_run(agent_.settings().run);
    request.set_node(agent_.settings().node.name());
    request.set_round(agent_.round().round().number());
    return request;
  }

  template <class Request>
  [[nodiscard]] Request request_for(uint32_t save) const {
    auto request = request_for<Request>();
    request.set_save(save);
    return request;
  }

  void refuse(uint32_t save, const char* reason) {
    auto request = request_for<v1::AgreeRequest>(save);
    request.set_refusal(reason);
    call(channel_, kAgreeOnSave, request, {}, Answered<decltype(kAgreeOnSave)>([](const auto&) {}));
    end_notice();
  }

  /// Waits for the answer without a time limit, because other nodes may have got it.
  template <class M, class OnAnswer>
  void ask(const M& method, const typename M::Request& request, OnAnswer on_answer) {
    CallOptions options;
    options.timeout = Duration::micros(-1);
    options.held = options.movable = true;
    const auto done = [weak = weak_from_this(), on_answer, turn = ++turn_](const auto& answer) {
      const auto self = weak.lock();
      if (self == nullptr || turn != self->turn_ || std::exchange(self->call_, 0) == 0) return;
      if (answer.is_ok()) return on_answer(*answer);
      if (answer.status().reason() == Reason::kRoundOver) return self->end_round();
      if (self->stage_ == Stage::kConfirming) return self->release(0);
      self->end_round();
      self->agent_.fail("the outcome of a save is not known: " + answer.status().message(),
                        [](const auto&) {});
    };
    call_ = call(channel_, method, request, options, Answered<M>(done));
  }

  [[nodiscard]] bool are_all(SavePoint::State state) const {
    return std::ranges::all_of(points_, [state](const auto& point) { return point->state() == state; });
  }

  void follow_workers() {
    if (stage_ == Stage::kDue && !are_all(SavePoint::State::kDue)) {
      stage_ = Stage::kSaving;
      if (agent_.round().seat().group_rank() == 0) begin_checkpoint();
    }
    const auto has_ended = [](const auto& point) {
      const SavePoint::State state = point->state();
      return state == SavePoint::State::kSaved || state == SavePoint::State::kUnconfirmed;
    };
    if (stage_ == Stage::kSaving && std::ranges::all_of(points_, has_ended)) {
      stage_ = Stage::kConfirming;
      save_timer_->cancel();
      auto request = request_for<v1::ConfirmRequest>(save_);
      request.set_is_assumed(!are_all(SavePoint::State::kSaved));
      ask(kConfirmSave, request, [this](const auto&) { release(0); });
    }
    const auto has_failed = [](const auto& point) { return point->state() == SavePoint::State::kFailed; };
    if (stage_ == Stage::kSaving && std::ranges::any_of(points_, has_failed)) {
      stage_ = Stage::kCalledOff;
      refuse(save_, "a worker could not save");
    }
    if (stage_ != Stage::kCalledOff) return;
    // The cluster has called the save off, so no worker waits for the others any more.
    for (const auto& point : points_)
      if (has_ended(point) || has_failed(point)) point->release(0);
    if (!are_all(SavePoint::State::kFree)) return;
    stage_ = Stage::kIdle;
    save_timer_->cancel();
  }

  /// No worker counts as hanging until the save has ended.
  void begin_checkpoint() {
    v1::MoveRequest request;
    request.set_job(agent_.settings().run);
    request.set_to(v1::JOB_CHECKPOINTING);
    request.set_cause("all workers save at one step");
    request.set_for_ms(timeout_.us / 1000);
    call(channel_, kMoveJob, request, {}, Answered<decltype(kMoveJob)>([](const auto&) {}));
  }

  void release(uint64_t due) {
    for (const auto& point : points_) point->release(due);
    stage_ = due == 0 ? Stage::kIdle : Stage::kDue;
    if (due != 0)
      save_timer_->set(channel_.now() + timeout_, [this] {
        stage_ = Stage::kCalledOff;
        follow_workers();
      });
    if (due == 0 && notice_save_ == save_) end_notice();
    if (next_save_ != 0) offer(std::exchange(next_save_, 0));
  }

  Channel& channel_;
  RendezvousClient& agent_;
  const Duration timeout_;
  const std::unique_ptr<Timer> notice_timer_ = channel_.make_timer();
  const std::unique_ptr<Timer> save_timer_ = channel_.make_timer();
  std::vector<std::shared_ptr<SavePoint>> points_;
  Stage stage_ = Stage::kIdle;
  uint32_t save_ = 0;         ///< the newest one for which this node has made an offer
  uint32_t next_save_ = 0;    ///< waits for the answer about save_; 0 = none does
  uint32_t notice_save_ = 0;  ///< the one that give_notice() waits for
  CallId call_ = 0;
  uint64_t turn_ = 0;  ///< counts the calls, so that the end of a cancelled one is ignored
  std::function<void()> on_notice_end_;
};

NodeSaves::NodeSaves(Channel& channel, RendezvousClient& agent, Duration timeout)
    : parts_(std::make_shared<Parts>(channel, agent, timeout)) {}

NodeSaves::~NodeSaves() {
  parts_->end_round();
}

void NodeSaves::take(const RendezvousClient::News& news) {
  using What = RendezvousClient::News::What;
  if (news.what == What::kSave) return parts_->offer(news.count);
  if (news.what == What::kNote) return;
  if (news.what == What::kNewcomers || news.what == What::kSuspended || news.what == What::kResumed) return;
  parts_->end_round();
  parts_->end_notice();
}

std::shared_ptr<SavePoint> NodeSaves::add_worker() {
  return parts_->add_worker();
}

void NodeSaves::give_notice(std::function<void()> done) {
  parts_->give_notice(std::move(done));
}

}  // namespace rallypoint::client
