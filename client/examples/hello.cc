// Writes a key and reads it back.
#include <rallypoint.h>

#include <iostream>

int main(int argc, char** argv) {
  rallypoint::light::Client client({.endpoints = {argc > 1 ? argv[1] : "127.0.0.1:2379"}});
  const auto written = client.put("greeting", "hello");
  if (!written.is_ok()) {
    std::cerr << written.status() << "\n";
    return 1;
  }
  const auto found = client.get("greeting");
  if (!found.is_ok()) {
    std::cerr << found.status() << "\n";
    return 1;
  }
  if (*found) std::cout << (*found)->value << "\n";  // prints: hello
  return 0;
}
