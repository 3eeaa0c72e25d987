// Sends protobuf messages with the full API: blocking, with a callback, and with a future.
#include <boost/asio/use_future.hpp>
#include <future>
#include <iostream>

#include "client/client.h"
#include "client/rally_methods.h"

using namespace rallypoint;
using namespace rallypoint::client;

Status run(Client& client) {
  RALLY_RETURN_IF_ERROR(client.call(kListJobs, v1::ListJobsRequest()).status());

  std::promise<Status> written;
  client.async_call(
      kPut, put_request("greeting", "hello"),
      [&](const Result<etcdserverpb::PutResponse>& answer) { written.set_value(answer.status()); });
  RALLY_RETURN_IF_ERROR(written.get_future().get());

  auto found = client.async_call(kRange, range_request("greeting"), boost::asio::use_future).get();
  if (found.is_ok()) std::cout << found->count() << "\n";  // prints: 1
  return found.status();
}

int main(int argc, char** argv) {
  Client client({.endpoints = {argc > 1 ? argv[1] : "127.0.0.1:2379"}});
  const Status status = run(client);
  if (!status.is_ok()) std::cerr << status << "\n";
  return status.is_ok() ? 0 : 1;
}
