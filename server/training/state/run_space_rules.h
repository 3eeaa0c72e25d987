// RunSpaceRules: whether a write of training fits into the quotas of its run and into the limits of the
// cluster. All that server/state/space_rules.h says holds here too.
#pragma once

#include "server/state/space_rules.h"

namespace rallypoint::server {

class RunSpaceRules : private SpaceRules {
 public:
  using SpaceRules::SpaceRules;

  [[nodiscard]] Status check_write(service::Kind kind, std::string_view request) const;

 private:
  [[nodiscard]] Status check_store_reserves(const SpaceUse& growth) const;
  [[nodiscard]] Status check_job_reserve() const;
};

}  // namespace rallypoint::server
