// The list of Tokens.List (rendezvous/tokens.proto). Pure.
#pragma once

#include <memory>

#include "rendezvous/tokens.pb.h"
#include "server/node/requests/long_read.h"

namespace rallypoint::server {

std::unique_ptr<LongRead> list_run_tokens(const v1::ListTokensRequest& request, auth::Caller caller);

}  // namespace rallypoint::server
