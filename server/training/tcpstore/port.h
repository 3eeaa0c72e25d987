// A TCPStore port of this node: one run's worker store. One net loop serves all its connections, and only its thread uses this.
#pragma once

#include <cstdint>
#include <string>

#include "rendezvous/tcpstore/decoder.h"
#include "rendezvous/tcpstore/write_order.h"
#include "server/clients/api/audit_log.h"
#include "server/training/tcpstore/port_clients.h"

namespace rallypoint::server::tcpstore {

using namespace rallypoint::tcpstore;  // the protocol

struct Port {
  std::string run;
  std::string name;     ///< unique in the cluster, and the same after a restart
  std::string process;  ///< differs after a restart
  PortClients clients;
  WriteOrder order;
  Dialect dialect = Dialect::kAuto;
  DecoderLimits limits;
  bool requires_authentication = false;  ///< See Authenticator::is_required.
  AuditLog* audit_log = nullptr;  ///< null without the option audit-log
  /// Connections that were ended because of what came over them; the log names the first ones, then every thousandth, and one
  /// after each pause.
  uint64_t complaints = 0;
  int64_t next_complaint_us = 0;
};

}  // namespace rallypoint::server::tcpstore
