// What a v3 write in the log is. The numbers are on disk: never change one.
#pragma once

#include <cstdint>

namespace rallypoint::server {

enum class V3WriteKind : uint8_t {
  kPut = 0,          ///< etcdserverpb.PutRequest
  kDeleteRange = 1,  ///< DeleteRangeRequest
  kTxn = 2,          ///< TxnRequest
  kCompact = 3,      ///< CompactionRequest
  kLeaseGrant = 4,   ///< LeaseGrantRequest, its ID chosen
  kLeaseRevoke = 5,  ///< LeaseRevokeRequest
  kAlarm = 6,        ///< AlarmRequest, ACTIVATE or DEACTIVATE
  kDowngrade = 7,    ///< DowngradeRequest, ENABLE or CANCEL; never while there may be members of release 0.1.0
  // Since cluster version 4. Both need V3Write::secret.
  kAuth = 8,         ///< pb.AuthCommand; the answer has only a header, like the response of each change
  kRunToken = 9,     ///< rallypoint.v1.TokenRequest; the answer is a TokenResponse with only `id`
};

}  // namespace rallypoint::server
