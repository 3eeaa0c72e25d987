// Takes a survey over the network. It blocks, so no loop of a member may do it.
#pragma once

#include <functional>

#include "server/common/tls/member_tls.h"
#include "server/lifecycle/founding/survey.h"

namespace rallypoint::server {

/// Has one entry for each URL. `should_give_up` is polled, and may be null.
Survey take_survey(const Questions& questions, const MemberTls& tls,
                   const std::function<bool()>& should_give_up = nullptr);

}  // namespace rallypoint::server
