// Creates a key only if it is missing, and deletes it only if it has the expected value.
#include <rallypoint.h>

#include <iostream>

using namespace rallypoint::light;

Status run(Client& client) {
  const Txn take_seat =
      Txn().when(missing("seat"), version("plan") < 10).then(put("seat", "me")).otherwise(get("seat"));
  RALLY_RETURN_IF_ERROR(client.txn(take_seat).status());

  auto again = client.txn(take_seat);  // succeeded, revision, and one Response for each operation
  RALLY_RETURN_IF_ERROR(again.status());
  if (!again->succeeded)
    for (const KeyValue& seat : again->responses[0].pairs)
      std::cout << "taken by " << seat.value << "\n";  // prints: taken by me

  auto left = client.txn(Txn().when(value("seat") == "me").then(del("seat")));
  if (left.is_ok() && left->succeeded) std::cout << left->responses[0].count << "\n";  // prints: 1
  return left.status();
}

int main(int argc, char** argv) {
  Client client({.endpoints = {argc > 1 ? argv[1] : "127.0.0.1:2379"}});
  const Status status = run(client);
  if (!status.is_ok()) std::cerr << status << "\n";
  return status.is_ok() ? 0 : 1;
}
