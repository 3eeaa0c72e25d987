// Follows the changes of keys, first with next() and then with a callback.
#include <rallypoint.h>

#include <future>
#include <iostream>

using namespace rallypoint::light;
using namespace std::chrono_literals;

Status run(Client& client) {
  auto now = client.range("tasks/", {.prefix = true});
  RALLY_RETURN_IF_ERROR(now.status());
  auto watch = client.watch("tasks/", {.prefix = true, .start_revision = now->revision + 1});
  RALLY_RETURN_IF_ERROR(watch.status());
  RALLY_RETURN_IF_ERROR(client.put("tasks/1", "queued").status());

  auto events = watch->next(30s);  // The list is empty after the timeout.
  RALLY_RETURN_IF_ERROR(events.status());
  for (const Event& event : *events) std::cout << event.pair.value << "\n";  // prints: queued

  std::promise<void> done;
  auto later = client.watch("tasks/1", {.start_revision = watch->revision() + 1, .prev_kv = true});
  RALLY_RETURN_IF_ERROR(later.status());
  later->on_events([&](const Result<Events>& batch) {  // a callback instead of next()
    if (batch.is_ok() && batch->front().previous)
      std::cout << "was " << batch->front().previous->value << "\n";  // prints: was queued
    later->cancel();
    done.set_value();
  });
  RALLY_RETURN_IF_ERROR(client.del("tasks/1").status());
  done.get_future().wait();
  return Status::ok();
}

int main(int argc, char** argv) {
  Client client({.endpoints = {argc > 1 ? argv[1] : "127.0.0.1:2379"}});
  const Status status = run(client);
  if (!status.is_ok()) std::cerr << status << "\n";
  return status.is_ok() ? 0 : 1;
}
