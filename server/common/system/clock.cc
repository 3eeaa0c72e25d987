#include "server/common/system/clock.h"

#include <fstream>
#include <string>

namespace rallypoint::server {

uint64_t SystemClock::machine() const {
  std::string boot;
  std::getline(std::ifstream("/proc/sys/kernel/random/boot_id"), boot);
  uint64_t hash = 0;
  for (const char c : boot) hash = (hash ^ static_cast<uint8_t>(c)) * 0x100000001B3 + 1;
  return hash;
}

}  // namespace rallypoint::server
