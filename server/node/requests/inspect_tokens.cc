#include "server/node/requests/inspect_tokens.h"

#include <utility>

#include "server/node/requests/inspect_list.h"

namespace rallypoint::server {
namespace {

class RunTokenList final : public LongRead {
 public:
  RunTokenList(v1::ListTokensRequest request, auth::Caller caller)
      : request_(std::move(request)), caller_(caller) {}

  /// One slice is enough, because there are at most AuthStore::kRunPrincipalsMax rows.
  Result<Progress> next(const ReadContext& context, mvcc::Pieces& out) override {
    constexpr size_t kNamesAndNumbers = 120;
    const auth::AuthStore& store = context.machine.auth();
    RALLY_RETURN_IF_ERROR(store.policy().check_root(caller_));
    v1::ListTokensResponse response;
    InspectPage page(request_.limit());
    for (auto it = store.lifetimes().lower_bound(auth::Caller{request_.from()});
         it != store.lifetimes().end(); ++it) {
      const auto& [id, lifetime] = *it;
      if (!store.policy().find(id)->is_of(request_.run(), request_.user())) continue;
      const std::string user = user_name_of(store.policy(), id);
      if (!page.add(InspectPage::json_size_of_string(lifetime.run + user) + kNamesAndNumbers)) {
        response.set_next(static_cast<uint64_t>(id));
        break;
      }
      v1::RunToken& token = *response.add_tokens();
      token.set_id(static_cast<uint64_t>(id));
      token.set_run(lifetime.run);
      token.set_user(user);
      token.set_state(static_cast<v1::RunToken::State>(static_cast<int>(lifetime.phase) + 1));
      if (token.state() != v1::RunToken::ACTIVE)
        token.set_expires_in_s(seconds_until(lifetime.ends, context));
    }
    out.add(response.SerializeAsString());
    return Progress::kDone;
  }

 private:
  const v1::ListTokensRequest request_;
  const auth::Caller caller_;
};

}  // namespace

std::unique_ptr<LongRead> list_run_tokens(const v1::ListTokensRequest& request, auth::Caller caller) {
  return std::make_unique<RunTokenList>(request, caller);
}

}  // namespace rallypoint::server
