// The whole state machine, behind the real services and node loop. The input chooses a scene, and then
// requests of any method with several unusual fields each. No request may stop the member, each answer must
// be readable, and the state must survive a restart.
#include <map>

#include "tests/fuzz/choose.h"
#include "tests/fuzz/targets.h"
#include "tests/support/scenes.h"

namespace rallypoint::fuzz::state_target {

using namespace rallypoint::server;

namespace {

constexpr int kRequestsMax = 24;

/// Most inputs go to the methods that write to runs, jobs and stores.
const RpcMethod& choose_method(Choose& choose, const RpcTable& table) {
  std::vector<const RpcMethod*> methods;
  const bool wants_any = !choose.often();
  for (const auto& method : table.methods())
    if (wants_any || method->path.starts_with("/rallypoint.v1.Rendezvous/") ||
        method->path.starts_with("/rallypoint.v1.Job") || method->path.starts_with("/rallypoint.v1.Store/"))
      methods.push_back(method.get());
  return *methods[choose.below(methods.size())];
}

std::string choose_request(Choose& choose, const RpcMethod& method, const variations::Facts& facts) {
  if (choose.seldom()) return std::string(choose.raw(choose.byte()));
  const auto typical = variations::typical_requests(*method.request, facts);
  variations::Message& request = *typical[choose.below(typical.size())];
  for (size_t left = choose.below(4); left != 0; --left) {
    const auto changes = variations::changes_of(request);
    const size_t high = choose.byte();
    changes[(high << 8 | choose.byte()) % changes.size()].apply(request);
    if (request.ByteSizeLong() > 4096) break;  // A further change would take long.
  }
  return request.SerializeAsString();
}

}  // namespace

int test_input(const uint8_t* data, size_t size) {
  static auto& member = *new MemberInMemory();
  static auto& images = *new std::map<std::pair<size_t, ClusterVersion>, MemberInMemory::Image>();
  Choose choose(data, size);
  const size_t scene = choose.below(scenes().size());
  const ClusterVersion version = choose.often() ? kNewestClusterVersion : ClusterVersion::k5;
  const auto [image, is_new] = images.try_emplace({scene, version});
  if (is_new) {
    play(scenes()[scene], version, member);
    image->second = member.save();
  }
  member.restore(image->second);

  for (int i = 0; choose.more() && i < kRequestsMax; ++i) {
    const RpcMethod& method = choose_method(choose, member.table());
    const std::string request = choose_request(choose, method, member.facts());
    const bool has_key = !choose.often();
    const auto outcome = member.call(method, request, MemberInMemory::Proposer::kThisRelease,
                                     has_key ? std::to_string(choose.below(3)) : "");
    for (const std::string& response : outcome.responses)
      RALLY_CHECK(variations::new_message(*method.response)->ParseFromString(response), "method",
                  method.path);
    if (!choose.often()) member.pass(Duration::millis(100 * int64_t{choose.byte()}));
  }
  const Status status = member.check_saved_state();
  RALLY_CHECK(status.is_ok() && !testing::Test::HasFailure(), "status", status);
  return 0;
}

const Target kTarget("state", test_input);

}  // namespace rallypoint::fuzz::state_target
