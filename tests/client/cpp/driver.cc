// A client that process tests control. Its arguments are NAME=VALUE options. It reads one command per line,
// and prints one line with the result. Its log goes to stderr.
#include <sys/wait.h>
#include <unistd.h>

#include <iostream>
#include <map>

#include "client/light/client.h"

namespace rallypoint::light {
namespace {

Options parse_options(int argc, char** argv) {
  std::map<std::string, std::string> given = {{"timeout", "20"}};
  for (const std::string& text : std::vector<std::string>(argv + 1, argv + argc))
    given[text.substr(0, text.find('='))] = text.substr(text.find('=') + 1);
  Options options{{given["endpoint"]}, Seconds(std::stod(given["timeout"]))};
  options.tls = {given["ca"], given["cert"], given["key"], given["name"], given.contains("insecure")};
  options.credentials = {given["user"], given["password"], given["token"], given["run"]};
  options.hooks.on_log = [](LogLevel, const std::string& line) { std::cerr << line + "\n"; };
  options.hooks.on_connection = [](const ConnectionEvent& event) {
    std::cerr << "state " + std::to_string(static_cast<int>(event.state)) + "\n";
  };
  return options;
}

class Driver {
 public:
  explicit Driver(const Options& options) : options_(options), client_(options) {}

  Status execute(const std::string& command, const std::string& key) {
    if (command == "put") return client_->put(key, "v").status();
    if (command == "put-by-another") return Client(options_).put(key, "v").status();
    if (command == "watch") return keep(client_->watch(key, {.prefix = true}), watch_);
    if (command == "watch-history") return keep(client_->watch(key, {.start_revision = 1}), watch_);
    if (command == "expect") return expect_event(key);
    if (command == "lock") return keep(client_->lock(key, {Seconds(3), options_.timeout}), lock_);
    if (command == "campaign")
      return keep(client_->campaign(key, "v", {Seconds(3), options_.timeout}), lock_);
    if (command == "fence") return {Code::kUnknown, std::to_string(lock_->fence())};
    if (command == "hold")
      return lock_->lease().wait_lost(Seconds(std::stod(key))) ? Status(Code::kAborted, "lost") : Status();
    if (command == "release") return lock_->release();
    if (command == "fork") return destroy_in_child();
    if (command != "put-when-lost") return Status::unimplemented(command);
    lock_->lease().on_lost([this, key](const Status&) { (void)client_->put(key, "v"); });
    return Status::ok();
  }

 private:
  template <class T, class Kept>
  static Status keep(const Result<T>& result, std::optional<Kept>& kept) {
    if (result.is_ok()) kept = *result;
    return result.status();
  }

  Status expect_event(const std::string& key) {
    const auto events = watch_->next(options_.timeout);
    RALLY_RETURN_IF_ERROR(events.status());
    return events->size() == 1 && events->front().pair.key == key ? Status()
                                                                  : Status::internal("other events");
  }

  Status destroy_in_child() {
    if (::fork() == 0) {
      ::alarm(20);
      const bool was_refused = client_->get("k").status().code() == Code::kFailedPrecondition;
      watch_.reset();
      lock_.reset();
      client_.reset();
      ::_exit(was_refused ? 0 : 1);
    }
    int status = 1;
    ::wait(&status);
    return status == 0 ? Status() : Status::internal("the child failed");
  }

  const Options options_;
  std::optional<Client> client_;
  std::optional<Watch> watch_;
  std::optional<Lock> lock_;
};

}  // namespace
}  // namespace rallypoint::light

int main(int argc, char** argv) {
  rallypoint::light::Driver driver(rallypoint::light::parse_options(argc, argv));
  for (std::string line; std::getline(std::cin, line);)
    std::cout << driver.execute(line.substr(0, line.find(' ')), line.substr(line.find(' ') + 1)) << std::endl;
}
