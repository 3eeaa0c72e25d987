// RevocationWatcher reloads a member's TLS files when a revocation list changes, so that the open connections
// of revoked certificates end although no new connection arrives. It has one thread, and only if the member
// has such a list.
#pragma once

#include <memory>
#include <thread>
#include <vector>

#include "server/common/tls/member_tls.h"

namespace rallypoint::server {

class RevocationWatcher {
 public:
  explicit RevocationWatcher(const MemberTls& tls);
  RevocationWatcher(const RevocationWatcher&) = delete;
  RevocationWatcher& operator=(const RevocationWatcher&) = delete;
  ~RevocationWatcher();

 private:
  void run() const;

  std::vector<std::shared_ptr<net::TlsContext>> contexts_;
  int changes_ = -1;  ///< inotify
  int stop_ = -1;     ///< eventfd
  std::thread thread_;
};

}  // namespace rallypoint::server
