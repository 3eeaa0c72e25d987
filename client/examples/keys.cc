// Writes, reads, lists and deletes the keys below fruit/.
#include <rallypoint.h>

#include <iostream>

using namespace rallypoint::light;
using namespace std::chrono_literals;

Status run(Client& client) {
  auto first = client.put("fruit/apple", "red");
  RALLY_RETURN_IF_ERROR(first.status());
  auto second = client.with_timeout(5s).put("fruit/apple", "green", {.prev_kv = true});
  RALLY_RETURN_IF_ERROR(second.status());
  for (const KeyValue& old : second->pairs) std::cout << old.value << "\n";  // prints: red
  RALLY_RETURN_IF_ERROR(client.put("fruit/plum", "blue").status());

  auto pair = client.get("fruit/apple", {.revision = first->revision});  // Result<std::optional<KeyValue>>
  RALLY_RETURN_IF_ERROR(pair.status());
  if (*pair) std::cout << (*pair)->value << " " << (*pair)->version << "\n";  // prints: red 1

  auto page = client.range("fruit/", {.prefix = true, .limit = 1, .descending = true});
  RALLY_RETURN_IF_ERROR(page.status());
  for (const KeyValue& last : page->pairs)
    std::cout << last.key << " of " << page->count << "\n";  // prints: fruit/plum of 2

  auto deleted = client.del("fruit/", {.prefix = true});
  if (deleted.is_ok()) std::cout << deleted->count << "\n";  // prints: 2
  return deleted.status();
}

int main(int argc, char** argv) {
  Client client({.endpoints = {argc > 1 ? argv[1] : "127.0.0.1:2379"}});
  const Status status = run(client);
  if (!status.is_ok()) std::cerr << status << "\n";
  return status.is_ok() ? 0 : 1;
}
