// Caller: who sent a request. It is the id of a principal (storage/auth/policy.h) or one of the values below.
// A net loop derives it from a token, a password or a certificate. It travels with the request, also through
// the log, and rights are looked up when the request executes. Ids are never reused, so a caller whose user
// was deleted has no rights, even if the name exists again. The numbers are on disk: never change one.
#pragma once

#include <cstdint>

namespace rallypoint::auth {

enum class Caller : uint64_t {
  kAnonymous = 0,    ///< no credentials; every client while authentication is off
  kMember = 1,       ///< a member itself, for work that no client has asked for; it has all rights
  kBadToken = 2,     ///< a token that is malformed, forged or expired
  kUnknownName = 3,  ///< a valid certificate whose name is not a user
  kFirstPrincipal = 16,
};

}  // namespace rallypoint::auth
