// An agent as a process, for tests/process: it joins a run through the client library, says what it is told as JSON lines on
// stdout, and serves the TCPStore protocol on a loopback port for its attempt. Lines on stdin are orders:
//   join | leave | finish | fail REASON | promise MILLISECONDS | close | reopen | notice | fill | quit
// With --workers, threads count steps, and say at which call they save.
#include <sys/prctl.h>
#include <unistd.h>

#include <CLI/CLI.hpp>
#include <atomic>
#include <boost/asio/posix/stream_descriptor.hpp>
#include <boost/asio/read_until.hpp>
#include <boost/asio/streambuf.hpp>
#include <csignal>
#include <cstdio>
#include <iostream>
#include <thread>

#include "client/planned_saves.h"
#include "client/rendezvous_client.h"
#include "client/tcpstore_proxy.h"

namespace rallypoint::client {
namespace {

using News = RendezvousClient::News;

std::string quoted(const std::string& text) {
  std::string out = "\"";
  for (const char c : text)
    if (c == '"' || c == '\\') out += '\\', out += c;
    else out += static_cast<unsigned char>(c) < 32 ? ' ' : c;
  return out + "\"";
}
void say(const std::string& line) {
  std::fputs((line + "\n").c_str(), stdout);
  std::fflush(stdout);
}

std::atomic<bool> disk_is_full = false;  ///< for the next save of one worker
std::atomic<bool> forgets_saved = false;  ///< likewise

class Agent {
 public:
  Agent(boost::asio::io_context& loop, ChannelOptions options, RendezvousClient::Settings settings, bool again, int workers)
      : loop_(loop), channel_(loop, RendezvousClient::options_for(std::move(options))),
        client_(channel_, settings, [this](const News& news) { told(news); }), saves_(channel_, client_), workers_(workers), again_(again), input_(loop, ::dup(0)) {
    TcpStoreProxy::Settings store;
    store.run = settings.run;
    store.on_refused = [](const std::string& why) { say(R"({"what": "refused_connection", "text": )" + quoted(why) + "}"); };
    auto proxy = TcpStoreProxy::listen(channel_, std::move(store));
    if (!proxy.is_ok()) throw std::runtime_error(proxy.status().to_string());
    proxy_ = std::move(*proxy);
    say(R"({"what": "ready", "port": )" + std::to_string(proxy_->port()) + "}");
    client_.join();
    read();
  }

 private:
  void told(const News& news) {
    static const char* const kNames[] = {"joined", "refused", "newcomers", "broken", "closed", "lost", "suspended", "resumed", "save"};
    saves_.take(news);
    std::string line = std::string(R"({"what": ")") + kNames[static_cast<size_t>(news.what)] + R"(", "text": )" + quoted(news.text) + R"(, "culprit": )" + quoted(news.culprit) +
                       R"(, "by_server": )" + (news.by_server ? "true" : "false") + R"(, "count": )" + std::to_string(news.count);
    if (news.what == News::What::kJoined) {
      const auto& round = client_.round();
      line += R"(, "round": )" + std::to_string(round.round().number()) + R"(, "attempt": )" + std::to_string(round.round().attempt()) + R"(, "rank": )" +
              std::to_string(round.seat().group_rank()) + R"(, "nodes": )" + std::to_string(round.round().nodes());
      proxy_->begin(round.round().attempt());
      for (int i = 0; i < workers_; ++i) std::thread(work, saves_.add_worker(), i).detach();
    }
    say(line + "}");
    const bool over = news.what == News::What::kBroken || news.what == News::What::kLost || news.what == News::What::kClosed;
    if (over) proxy_->end();
    const bool grows = news.what == News::What::kNewcomers && news.count != 0 && !news.deferred;
    if (again_ && (news.what == News::What::kBroken || news.what == News::What::kLost || grows)) client_.join();
  }
  /// Workers make steps at different speeds.
  static void work(const std::shared_ptr<SavePoint>& point, int number) {
    for (uint64_t call = 1; !point->is_over(); ++call) {
      std::this_thread::sleep_for(std::chrono::microseconds(2000 + 200 * number));
      if (!point->should_save()) continue;
      say(R"({"what": "saved", "call": )" + std::to_string(call) + "}");
      if (disk_is_full.exchange(false)) point->save_failed();
      if (!forgets_saved.exchange(false)) point->saved();
    }
    say(R"({"what": "worker_ended"})");
  }
  void read() {
    boost::asio::async_read_until(input_, buffer_, '\n', [this](boost::system::error_code error, size_t) {
      if (error) return loop_.stop();
      std::istream stream(&buffer_);
      std::string order, rest;
      stream >> order;
      std::getline(stream, rest);
      obey(order, rest.empty() ? rest : rest.substr(1));
      read();
    });
  }
  void obey(const std::string& order, const std::string& rest) {
    const auto done = [order](Result<v1::RunResponse> answer) {
      say(R"({"what": "done", "order": )" + quoted(order) + R"(, "text": )" + quoted(answer.is_ok() ? "OK" : answer.status().to_string()) + "}");
    };
    if (order == "join") client_.join();
    else if (order == "leave") proxy_->end(), client_.leave(rest, false, done);
    else if (order == "finish") proxy_->end(), client_.leave(rest, true, done);
    else if (order == "fail") client_.fail(rest, done);
    else if (order == "promise") client_.promise(Duration::millis(std::stoll(rest)), "a checkpoint", done);
    else if (order == "close") client_.close(rest, true, done);
    else if (order == "reopen") client_.reopen(done);
    else if (order == "notice") saves_.give_notice([this, done] { client_.leave("it was told to stop", false, done); }), again_ = false;
    else if (order == "forget") forgets_saved = true, done(v1::RunResponse());
    else if (order == "fill") disk_is_full = true, done(v1::RunResponse());
    else if (order == "quit") loop_.stop();
  }

  boost::asio::io_context& loop_;
  Channel channel_;
  RendezvousClient client_;
  NodeSaves saves_;
  const int workers_;
  std::unique_ptr<TcpStoreProxy> proxy_;
  bool again_;
  boost::asio::posix::stream_descriptor input_;
  boost::asio::streambuf buffer_;
};

}  // namespace
}  // namespace rallypoint::client

int main(int argc, char** argv) {
  using namespace rallypoint;
  using namespace rallypoint::client;
  prctl(PR_SET_PDEATHSIG, SIGKILL);
  std::signal(SIGPIPE, SIG_IGN);
  ChannelOptions options;
  RendezvousClient::Settings settings;
  std::string name;
  uint32_t min_nodes = 1, max_nodes = 1;
  int64_t last_call = 500;
  int workers = 0;
  bool again = true, on_lost_continue = false;
  CLI::App app("An agent of a run");
  app.add_option("--endpoints", options.endpoints)->delimiter(',')->required();
  app.add_option("--run", settings.run)->required();
  app.add_option("--name", name)->required();
  app.add_option("--min", min_nodes);
  app.add_option("--max", max_nodes);
  app.add_option("--last-call-ms", last_call);
  app.add_option("--workers", workers, "threads that call should_save()");
  app.add_flag("--again,!--once", again, "joins again by itself when its round is over");
  app.add_flag("--on-lost-continue", on_lost_continue);
  app.add_flag("--resumable", settings.resumable, "is suspended at the fence, not lost");
  app.add_option_function<int64_t>("--heartbeat-ms", [&](int64_t time) { settings.config.set_heartbeat_ms(time); });
  CLI11_PARSE(app, argc, argv);
  settings.node.set_name(name);
  settings.node.set_incarnation(RendezvousClient::new_incarnation());
  settings.node.set_local_world_size(1);
  settings.node.set_address("127.0.0.1");
  settings.config.set_min_nodes(min_nodes);
  settings.config.set_max_nodes(max_nodes);
  settings.config.set_last_call_ms(last_call);
  settings.agrees_on_saves = workers != 0;
  settings.fenced = !on_lost_continue;
  boost::asio::io_context loop{1};
  Agent agent(loop, options, settings, again, workers);
  loop.run();
}
