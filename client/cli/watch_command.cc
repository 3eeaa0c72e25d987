// watch.
#include <boost/asio/posix/stream_descriptor.hpp>
#include <boost/asio/read_until.hpp>
#include <boost/asio/streambuf.hpp>
#include <fmt/format.h>
#include <unistd.h>

#include "client/cli/child.h"
#include "client/cli/command.h"
#include "client/cli/kv_requests.h"
#include "client/cli/options.h"
#include "client/cli/request_line.h"
#include "client/cli/terminal.h"
#include "client/cli/text.h"
#include "client/cli/watching.h"

namespace rallypoint::client::cli {
namespace {

using etcdserverpb::WatchResponse;

struct WatchOptions {
  bool prefix = false, prev_kv = false, progress_notify = false, interactive = false;
  int64_t rev = 0;
};

void declare_options(CLI::App& app, WatchOptions& o) {
  app.add_flag("--prefix", o.prefix, "Watch all keys that begin with <key>.");
  add_number(app, "--rev", o.rev, "Start at this revision instead of now.");
  app.add_flag("--prev-kv", o.prev_kv, "Also print the previous value.");
  app.add_flag("--progress-notify", o.progress_notify, "Print the current revision periodically while nothing changes.");
}

Result<etcdserverpb::WatchCreateRequest> create_request(const WatchOptions& o, const Words& words) {
  auto range = key_range(words, o.prefix, false, "watch");
  if (!range.is_ok()) return range.status();
  etcdserverpb::WatchCreateRequest request;
  request.set_key(range->key);
  request.set_range_end(range->end);
  request.set_start_revision(o.rev);
  request.set_prev_kv(o.prev_kv);
  request.set_progress_notify(o.progress_notify);
  return request;
}

class Watch {
 public:
  explicit Watch(Context& context)
      : c_(context),
        watching_(context.session(), context.global.command_timeout, [this](int64_t id, const WatchResponse& r) { show(id, r); },
                  [this](const Status& status) { c_.err << "connection lost (" << status.message() << "); trying again\n"; }) {}

  void add(etcdserverpb::WatchCreateRequest request, Words command) { commands_[watching_.add(std::move(request))] = std::move(command); }
  void ask_progress() { watching_.ask_progress(); }

  Outcome run(bool until_input_ends) {
    Session& session = c_.session();
    if (until_input_ends) read_lines();
    session.run_until([&] { return outcome_.code != 0 || (watching_.ended() && !until_input_ends) || watching_.failure() || input_ended_; });
    if (outcome_.code != 0) return outcome_;
    if (const auto failure = watching_.failure()) return c_.failed(*failure);
    return input_ended_ ? Outcome{} : Outcome{kExitInterrupted, "watch is canceled by the server", {}};
  }

 private:
  void show(int64_t id, const WatchResponse& response) {
    if (response.canceled()) {
      const std::string reason = response.compact_revision() != 0 ? "etcdserver: mvcc: required revision has been compacted"
                                 : response.cancel_reason().empty() ? "etcdserver: mvcc: required revision is a future revision" : response.cancel_reason();
      c_.err << "watch was canceled (" << reason << ")\n";
      if (response.compact_revision() != 0) c_.err << "Changes may be missing, so read the keys anew. A watch can begin at --rev=" << response.compact_revision() << '\n';
    } else if (response.events().empty()) {
      c_.out << "progress notify: " << response.header().revision() << '\n';
    }
    if (const Outcome outcome = printed(c_.printer.watch(response)); outcome.code != 0) outcome_ = outcome;
    c_.out.flush();
    const auto command = commands_.find(id);
    if (command != commands_.end() && !command->second.empty())
      for (const mvccpb::Event& event : response.events()) run_command(command->second, response, event);
  }

  void run_command(const Words& command, const WatchResponse& response, const mvccpb::Event& event) {
    Words environment = c_.environment;
    environment.push_back(fmt::format("ETCD_WATCH_REVISION={}", response.header().revision()));
    environment.push_back(fmt::format("ETCD_WATCH_EVENT_TYPE={}", go_quoted(mvccpb::Event::EventType_Name(event.type()))));
    environment.push_back("ETCD_WATCH_KEY=" + go_quoted(event.kv().key()));
    environment.push_back("ETCD_WATCH_VALUE=" + go_quoted(event.kv().value()));
    auto child = run_child(command, environment);
    if (!child.is_ok()) {
      outcome_ = {kExitBadArguments, child.status().message(), {}};
    } else if (const int code = *child; code != 0) {
      c_.err << "command " << go_quoted(command[0]) << " ended with " << code << '\n';
    }
  }

  void read_lines() {
    input_ = std::make_unique<boost::asio::posix::stream_descriptor>(c_.session().loop(), ::dup(STDIN_FILENO));
    read_line();
  }
  void read_line() {
    boost::asio::async_read_until(*input_, buffer_, '\n', [this](boost::system::error_code error, size_t) {
      std::istream lines(&buffer_);
      std::string line;
      if (error == boost::asio::error::not_found) outcome_ = {kExitInvalidInput, "a line of the standard input is longer than 32MiB", {}};
      if (error || !std::getline(lines, line)) return void(input_ended_ = true);
      take_line(line);
      read_line();
    });
  }
  void take_line(const std::string& line) {
    const auto refuse = [&](const std::string& why) { c_.err << "Invalid command " << line << " (" << why << ")\n"; };
    const auto words = request_words(line);
    if (!words.is_ok()) return refuse(words.status().message());
    if (!words->empty() && words->front() == "progress") return ask_progress();
    if (words->empty() || words->front() != "watch") return refuse("only watch and progress are allowed here");
    CLI::App app;
    WatchOptions options;
    declare_options(app, options);
    auto arguments = parse_request_options(app, *words);
    if (!arguments.is_ok()) return refuse(arguments.status().message());
    auto request = create_request(options, arguments->before_dashes);
    if (!request.is_ok()) return refuse(request.status().message());
    add(std::move(*request), std::move(arguments->after_dashes));
  }

  Context& c_;
  Watching watching_;
  std::map<int64_t, Words> commands_;
  Outcome outcome_;
  bool input_ended_ = false;
  std::unique_ptr<boost::asio::posix::stream_descriptor> input_;
  boost::asio::streambuf buffer_{kRequestInputBytesMax};
};

Run declare_watch(CLI::App& app) {
  const auto options = std::make_shared<WatchOptions>();
  declare_options(app, *options);
  app.add_flag("-i,--interactive", options->interactive, "Read `watch ...` and `progress` commands from the standard input.");
  return [options](Context& c) -> Outcome {
    if (options->interactive) {
      Watch watch(c);
      return watch.run(true);
    }
    Words words(c.arguments.begin(), c.arguments.end() - static_cast<std::ptrdiff_t>(c.after_dashes.size()));
    if (const std::string key = c.variable("ETCDCTL_WATCH_KEY"); words.empty() && !key.empty()) {
      words.push_back(key);
      if (const std::string end = c.variable("ETCDCTL_WATCH_RANGE_END"); !end.empty() && !options->prefix) words.push_back(end);
    }
    auto request = create_request(*options, words);
    if (!request.is_ok()) return Outcome::bad_arguments(request.status().message(), "A command to run for each event must follow --.");
    Watch watch(c);
    watch.add(std::move(*request), c.after_dashes);
    return watch.run(false);
  };
}

}  // namespace

std::vector<Command> watch_commands() {
  return {{"watch", "<key> [range_end] [-- command...]", "Prints changes of keys as they happen.",
           "Runs until Ctrl-C. If a member fails, it continues on another one without missing or repeating an event.\n\n"
           "A command after -- runs for each event. It gets ETCD_WATCH_EVENT_TYPE, ETCD_WATCH_KEY, ETCD_WATCH_VALUE and ETCD_WATCH_REVISION.",
           "rallypoint watch greeting\n"
           "rallypoint watch --prefix jobs/ --rev=1           # starts with the history\n"
           "rallypoint watch --prefix nodes/ -- sh -c 'echo changed: $ETCD_WATCH_KEY'",
           declare_watch}};
}

}  // namespace rallypoint::client::cli
