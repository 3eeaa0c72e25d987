// Watchers of one command on one stream. When the stream breaks it is opened again and every watcher goes on behind the last
// event that was seen, so none is missed and none comes twice.
//
// Not client/watch.h: the command shows the server's own answers as etcdctl does, with their headers, one note of progress for all
// watchers, and refusals in the server's words; there they have become news.
#pragma once

#include <boost/asio/steady_timer.hpp>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>

#include "client/cli/session.h"
#include "storage/etcd_api/rpc.pb.h"

namespace rallypoint::client::cli {

class Watching {
 public:
  /// A watcher's answer that has something to show: events, a progress note, its end.
  using OnResponse = std::function<void(int64_t watch_id, const etcdserverpb::WatchResponse&)>;
  /// `on_broken`: the connection is lost, and will be tried again; for a note to the user, once until something comes again.
  /// The first stream is retried for `open_timeout`, later ones without a limit.
  Watching(Session& session, Duration open_timeout, OnResponse on_response, std::function<void(const Status&)> on_broken);

  /// Its id.
  int64_t add(etcdserverpb::WatchCreateRequest request);
  void ask_progress();

  [[nodiscard]] bool ended() const { return failed_.has_value() || (watchers_.empty() && last_id_ > 0); }
  /// Why there is nothing more, if it is the stream's fault.
  [[nodiscard]] std::optional<Status> failure() const { return failed_; }

 private:
  void open();
  void send(int64_t id, const etcdserverpb::WatchCreateRequest& create);
  void on_message(std::string_view bytes);
  void on_end(const Status& status);

  Session& session_;
  const Instant open_deadline_;
  const OnResponse on_response_;
  const std::function<void(const Status&)> on_broken_;
  std::map<int64_t, etcdserverpb::WatchCreateRequest> watchers_;
  std::deque<int64_t> creating_;  ///< asked for and not answered yet: the server answers in this order, and a refused one without its id
  int64_t last_id_ = 0;
  bool was_open_ = false;
  bool broken_ = false;  ///< nothing has come since
  std::optional<Status> failed_;
  boost::asio::steady_timer timer_;
  std::shared_ptr<Stream> stream_;
};

}  // namespace rallypoint::client::cli
