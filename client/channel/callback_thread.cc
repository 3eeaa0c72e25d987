#include "client/channel/callback_thread.h"

#include <algorithm>
#include <atomic>
#include <boost/asio/post.hpp>
#include <condition_variable>
#include <list>
#include <mutex>
#include <thread>
#include <utility>

namespace rallypoint::client {

struct CallbackThread::State {
  struct Entry {
    Owner owner;
    std::function<void()> callback;
  };

  void run() {
    thread_id = std::this_thread::get_id();
    std::unique_lock lock(mutex);
    while (true) {
      changed.wait(lock, [this] { return is_stopped || !waiting.empty(); });
      if (waiting.empty()) return;
      Entry entry = std::move(waiting.front());
      waiting.pop_front();
      running = entry.owner;
      lock.unlock();
      std::exchange(entry.callback, nullptr)();
      lock.lock();
      running = nullptr;
      is_io_paused = false;
      changed.notify_all();
    }
  }

  std::list<Entry>::iterator find(Owner owner) {
    return std::find_if(waiting.begin(), waiting.end(),
                        [owner](const Entry& entry) { return entry.owner == owner; });
  }

  std::atomic<std::thread::id> thread_id;
  std::mutex mutex;  ///< Guards the fields below. A user's callback is neither run nor destroyed under it.
  std::condition_variable changed;
  std::list<Entry> waiting;
  Owner running = nullptr;
  bool is_stopped = false;
  bool is_io_paused = false;
  std::thread thread;
};

CallbackThread::CallbackThread(boost::asio::io_context& loop)
    : loop_(loop), state_(std::make_shared<State>()) {}

bool CallbackThread::is_current() const {
  return state_->thread_id.load() == std::this_thread::get_id();
}

bool CallbackThread::may_wait() const {
  return !is_current() && !loop_.get_executor().running_in_this_thread();
}

void CallbackThread::post(Owner owner, std::function<void()> callback) {
  const std::lock_guard lock(state_->mutex);
  if (state_->is_stopped) return;
  if (state_->waiting.size() >= kWaitingMax)
    if (const auto oldest = state_->find(nullptr); oldest != state_->waiting.end())
      state_->waiting.erase(oldest);
  state_->waiting.push_back({owner, std::move(callback)});
  if (!state_->thread.joinable()) state_->thread = std::thread([state = state_] { state->run(); });
  state_->changed.notify_all();
}

void CallbackThread::flush(Owner owner) {
  if (!may_wait()) return cancel(owner);
  std::unique_lock lock(state_->mutex);
  state_->changed.wait(
      lock, [&] { return state_->running != owner && state_->find(owner) == state_->waiting.end(); });
}

void CallbackThread::cancel(Owner owner) {
  std::list<State::Entry> dropped;
  std::unique_lock lock(state_->mutex);
  // The running callback may post another one.
  state_->changed.wait(lock, [&] {
    for (auto entry = state_->find(owner); entry != state_->waiting.end(); entry = state_->find(owner))
      dropped.splice(dropped.end(), state_->waiting, entry);
    return state_->running != owner || !may_wait();
  });
}

void CallbackThread::stop() {
  resume_io();
  std::list<State::Entry> dropped;
  {
    const std::lock_guard lock(state_->mutex);
    state_->is_stopped = true;
    if (is_current()) dropped.swap(state_->waiting);
    state_->changed.notify_all();
  }
  if (is_current()) state_->thread.detach();
  if (state_->thread.joinable()) state_->thread.join();
}

void CallbackThread::pause_io() {
  boost::asio::post(loop_, [state = state_] {
    std::unique_lock lock(state->mutex);
    state->is_io_paused = true;
    state->changed.notify_all();
    state->changed.wait(lock, [&] { return !state->is_io_paused; });
  });
  std::unique_lock lock(state_->mutex);
  state_->changed.wait(lock, [this] { return state_->is_io_paused; });
}

void CallbackThread::resume_io() {
  if (!is_current()) return;
  const std::lock_guard lock(state_->mutex);
  state_->is_io_paused = false;
  state_->changed.notify_all();
}

}  // namespace rallypoint::client
