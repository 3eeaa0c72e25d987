// Wins an election, publishes an address, and observes the leader as another process would.
#include <rallypoint.h>

#include <future>
#include <iostream>

using namespace rallypoint::light;
using namespace std::chrono_literals;

Status run(Client& client) {
  auto leadership = client.campaign("scheduler", "host-7");  // waits until it is elected
  RALLY_RETURN_IF_ERROR(leadership.status());
  RALLY_RETURN_IF_ERROR(leadership->proclaim("host-7:8080"));
  auto leader = client.leader("scheduler");
  if (leader.is_ok() && *leader) std::cout << (*leader)->value << "\n";  // prints: host-7:8080

  std::promise<void> seen;
  Subscription observer = client.observe("scheduler", [&](const Result<KeyValue>& current) {
    if (current.is_ok() && current->mod_revision > leadership->fence()) seen.set_value();
  });
  if (seen.get_future().wait_for(30s) == std::future_status::ready)
    std::cout << "observed\n";  // prints: observed
  observer.reset();
  return leadership->release();
}

int main(int argc, char** argv) {
  Client client({.endpoints = {argc > 1 ? argv[1] : "127.0.0.1:2379"}});
  const Status status = run(client);
  if (!status.is_ok()) std::cerr << status << "\n";
  return status.is_ok() ? 0 : 1;
}
