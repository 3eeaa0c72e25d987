#include "client/store/store_waits.h"

#include <utility>

namespace rallypoint::client {

void StoreWaits::add(const StoreCallPtr& call) {
  const auto it = waits_.find(call->request.SerializeAsString());
  if (it == waits_.end()) return start({{call->id, call}});
  it->second->arrived.emplace(call->id, call);
  adopt(it->second, *call);
  probe(it->second);
}

void StoreWaits::start(StoreCalls calls) {
  const auto wait = std::make_shared<Wait>();
  wait->joined = std::move(calls);
  wait->request = wait->joined.begin()->second->request;
  wait->name = wait->request.SerializeAsString();
  waits_[wait->name] = wait;
  for (const auto& [id, call] : wait->joined) adopt(wait, *call);
  wait->wait = link_.call(wait->request, [this, wait](const Result<v1::StoreResponse>& answer) {
    wait->wait = 0;
    for (const auto& [id, call] : std::exchange(wait->joined, {})) call->finish(answer);
    close_if_unused(wait);
  });
  wait->member = link_.endpoint_of(wait->wait);
}

void StoreWaits::adopt(const WaitPtr& wait, StoreCall& call) {
  call.withdraw = [this, wait, id = call.id] {
    for (StoreCalls* calls : {&wait->arrived, &wait->probed, &wait->joined}) calls->erase(id);
    close_if_unused(wait);
  };
}

void StoreWaits::probe(const WaitPtr& wait) {
  if (wait->probe != 0 || wait->arrived.empty()) return;
  wait->probed = std::exchange(wait->arrived, {});
  v1::StoreRequest request = wait->request;
  request.set_no_wait(true);
  wait->probe = link_.call(
      std::move(request), [this, wait](const Result<v1::StoreResponse>& answer) { on_probed(wait, answer); },
      wait->wait);
}

void StoreWaits::on_probed(const WaitPtr& wait, const Result<v1::StoreResponse>& answer) {
  wait->probe = 0;
  StoreCalls probed = std::exchange(wait->probed, {});
  if (!answer.is_ok() || answer->found()) {
    for (const auto& [id, call] : probed) call->finish(answer);
  } else if (wait->wait != 0 && !wait->member.empty() && wait->member == link_.endpoint_of(wait->wait)) {
    wait->joined.merge(probed);
  } else {
    probed.merge(wait->arrived);
    if (!probed.empty()) start(std::move(probed));
  }
  probe(wait);
  close_if_unused(wait);
}

void StoreWaits::close_if_unused(const WaitPtr& wait) {
  if (!wait->arrived.empty() || !wait->probed.empty() || !wait->joined.empty()) return;
  link_.cancel(std::exchange(wait->wait, 0));
  link_.cancel(std::exchange(wait->probe, 0));
  if (const auto it = waits_.find(wait->name); it != waits_.end() && it->second == wait) waits_.erase(it);
}

}  // namespace rallypoint::client
