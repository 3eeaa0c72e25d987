#include "tests/sim/node/clients/store_model.h"

namespace rallypoint::node_sim {

std::string StoreModel::value_of(const std::string& key) const {
  return keys.contains(key) ? keys.at(key) : "";
}

std::optional<v1::StoreResponse> StoreModel::apply(const v1::StoreRequest& request) {
  const StoreModel before = *this;
  auto response = write(request);
  bool revokes = request.operation() == v1::STORE_CLEAR;
  for (const auto& [key, value] : before.keys) revokes |= key[0] == 'k' && value_of(key) != value;
  if (revokes && cache == Cache::kCacheable) cache = Cache::kRevoked;
  if (request.from_port() && !port_periods.empty() && *this != before) is_written_by_port = true;
  return response;
}

std::optional<v1::StoreResponse> StoreModel::write(const v1::StoreRequest& request) {
  const std::string key = request.keys().empty() ? "" : request.keys(0);
  v1::StoreResponse response;
  switch (request.operation()) {
    case v1::STORE_SET:
      for (int i = 0; i < request.keys_size(); ++i) keys[request.keys(i)] = request.values(i);
      return response;
    case v1::STORE_ADD:
      response.set_number(std::stoll("0" + value_of(key)) + request.amount());
      response.add_values(keys[key] = std::to_string(response.number()));
      return response;
    case v1::STORE_BARRIER:
      keys[key] = std::to_string(std::stoll("0" + value_of(key)) + 1);
      return read(request);
    case v1::STORE_COMPARE_SET:
      response.set_found(value_of(key) == request.values(0));
      if (response.found()) keys[key] = request.values(1);
      response.add_values(keys.contains(key) ? keys[key] : request.values(0));
      return response;
    case v1::STORE_DELETE:
      response.set_found(keys.erase(key) != 0);
      return response;
    case v1::STORE_APPEND:
      keys[key] += request.values(0);
      return response;
    case v1::STORE_QUEUE_PUSH:
      for (const std::string& item : request.values()) queues[key].push_back(item);
      response.set_number(std::ssize(queues[key]));
      return response;
    case v1::STORE_QUEUE_POP:
      return pop(request);
    case v1::STORE_CLEAR:
      response.set_number(std::ssize(keys));
      keys.clear();
      queues.clear();
      return response;
    case v1::STORE_CACHE:
      if (cache == Cache::kUnknown) cache = Cache::kCacheable;
      return read(request);
    case v1::STORE_ATTACH:
    case v1::STORE_RENEW:
    case v1::STORE_DETACH:
      return update_port(request);
    default:
      return read(request);
  }
}

std::optional<v1::StoreResponse> StoreModel::pop(const v1::StoreRequest& request) {
  v1::StoreResponse response;
  const auto queue = queues.find(request.keys(0));
  if (queue == queues.end()) return request.no_wait() ? std::optional(response) : std::nullopt;
  std::vector<std::string>& items = queue->second;
  response.set_found(true);
  response.set_number(std::ssize(items));
  response.add_values(items.front());
  items.erase(items.begin());
  if (items.empty()) queues.erase(queue);
  return response;
}

/// The rules are in rendezvous/store/store_ports.h.
v1::StoreResponse StoreModel::update_port(const v1::StoreRequest& request) {
  const std::string& port = request.keys(0);
  const int64_t period = port_periods.contains(port) ? port_periods[port] : 0;
  const bool detaches = request.operation() == v1::STORE_DETACH;
  v1::StoreResponse response;
  response.set_found(request.operation() == v1::STORE_RENEW && period != request.amount() && keys.empty());
  if (period > request.amount() || period == (detaches ? 0 : request.amount())) return response;
  port_periods.erase(port);
  if (port_periods.empty() && is_written_by_port) *this = {};
  if (!detaches) port_periods[port] = request.amount();
  return response;
}

std::optional<v1::StoreResponse> StoreModel::read(const v1::StoreRequest& request) const {
  v1::StoreResponse response;
  switch (request.operation()) {
    case v1::STORE_COUNT:
      response.set_number(std::ssize(keys));
      return response;
    case v1::STORE_LIST:
      for (const auto& [key, value] : keys) response.add_values(key);
      return response;
    case v1::STORE_QUEUE_LENGTH:
      if (queues.contains(request.keys(0))) response.set_number(std::ssize(queues.at(request.keys(0))));
      return response;
    case v1::STORE_BARRIER:
      response.set_found(true);
      response.set_number(std::stoll("0" + value_of(request.keys(0))));
      return response.number() >= request.amount() ? std::optional(response) : std::nullopt;
    case v1::STORE_CACHE:
    case v1::STORE_FETCH:
      if (cache != Cache::kCacheable) return response;
      if (request.amount() != 0) return std::nullopt;
      response.set_number(1);
      for (int i = 1; i < request.keys_size(); ++i) {
        response.add_present(keys.contains(request.keys(i)));
        if (keys.contains(request.keys(i))) response.add_values(value_of(request.keys(i)));
      }
      return response;
    default:
      return look_up(request);
  }
}

/// STORE_GET, STORE_WAIT and STORE_CHECK.
std::optional<v1::StoreResponse> StoreModel::look_up(const v1::StoreRequest& request) const {
  const bool is_get = request.operation() == v1::STORE_GET;
  v1::StoreResponse response;
  response.set_found(true);
  for (const std::string& key : request.keys()) {
    if (!keys.contains(key) && (is_get || !queues.contains(key))) response.set_found(false);
    if (is_get || (request.with_value() && keys.contains(key))) response.add_values(value_of(key));
  }
  if (response.found() || request.no_wait() || request.operation() == v1::STORE_CHECK) return response;
  return std::nullopt;
}

}  // namespace rallypoint::node_sim
