// Keeps a key alive with a lease, and writes under a lock.
#include <rallypoint.h>

#include <iostream>

using namespace rallypoint::light;
using namespace std::chrono_literals;

Status run(Client& client) {
  auto alive = client.lease(10s);  // It is renewed until it is revoked or destroyed.
  RALLY_RETURN_IF_ERROR(alive.status());
  alive->on_lost([](const Status& reason) { std::cout << "stop working: " << reason << "\n"; });
  RALLY_RETURN_IF_ERROR(client.put("workers/7", "here", {.lease = alive->id()}).status());

  auto lock = client.lock("locks/7", {.ttl = 10s, .timeout = 1min});
  RALLY_RETURN_IF_ERROR(lock.status());
  auto second = client.lock("locks/7", {.timeout = 0s});
  std::cout << code_name(second.status().code()) << "\n";  // prints: DeadlineExceeded
  auto written = client.txn(Txn().when(lock->is_ours()).then(put("state/7", "done")));
  if (written.is_ok() && written->succeeded) std::cout << "written\n";  // prints: written
  RALLY_RETURN_IF_ERROR(lock->release());  // kAborted if the lock was lost meanwhile
  return alive->revoke();
}

int main(int argc, char** argv) {
  Client client({.endpoints = {argc > 1 ? argv[1] : "127.0.0.1:2379"}});
  const Status status = run(client);
  if (!status.is_ok()) std::cerr << status << "\n";
  return status.is_ok() ? 0 : 1;
}
