// Connects with mutual TLS and logs in. Run it in the folder that has certs/.
#include <rallypoint.h>

#include <iostream>

using namespace rallypoint::light;
using namespace std::chrono_literals;

Status run(const std::string& endpoint) {
  Options options;
  options.endpoints = {endpoint};  // List all members, such as "https://10.0.0.1:2379".
  options.timeout = 5s;            // for each call; the default is 10 s
  options.tls = {.ca_file = "certs/ca.crt", .cert_file = "certs/root.crt", .key_file = "certs/root.key"};
  options.credentials = {.user = "alice", .password = "secret"};
  RALLY_RETURN_IF_ERROR(Client(options).put("greeting", "hello").status());
  std::cout << "written\n";  // prints: written
  return Status::ok();
}

int main(int argc, char** argv) {
  const Status status = run(argc > 1 ? argv[1] : "127.0.0.1:2379");
  if (!status.is_ok()) std::cerr << status << "\n";
  return status.is_ok() ? 0 : 1;
}
