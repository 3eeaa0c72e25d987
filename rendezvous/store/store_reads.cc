#include "rendezvous/store/store_reads.h"

#include <charconv>

#include "rendezvous/store/store_request.h"

namespace rallypoint::rendezvous {
namespace {
/// The answer to a wait includes the value up to this size, which saves the get that usually follows.
constexpr size_t kAlongBytesMax = 4096;
/// The answer to a lookup has no further values once it has reached this size.
constexpr size_t kLookupBytesMax = 256 << 10;
}  // namespace

Result<int64_t> number_in(std::string_view key, const std::string* value) {
  if (value == nullptr) return int64_t{0};
  std::string_view text = *value;
  while (!text.empty() && (text.front() == ' ' || (text.front() >= '\t' && text.front() <= '\r')))
    text.remove_prefix(1);
  if (text.starts_with('+') && text.size() > 1 && text[1] >= '0' && text[1] <= '9') text.remove_prefix(1);
  int64_t number = 0;
  const auto parsed = std::from_chars(text.data(), text.data() + text.size(), number);
  if (parsed.ec == std::errc()) return number;
  return Status::failed_precondition("key '" + printable(key) + "' holds '" + printable(*value) +
                                     "', which is no 64-bit number");
}

const std::string* value_to_change(const StoreTable& table, const v1::StoreRequest& request) {
  const bool is_read = request.operation() == v1::STORE_ADD && request.amount() == 0;
  const bool expects_value = request.operation() == v1::STORE_COMPARE_SET && !request.values(0).empty();
  return table.is_leftover(request.keys(0)) && !is_read && !expects_value ? nullptr
                                                                          : table.find(request.keys(0));
}

Answer answer_of(const v1::StoreResponse& response) {
  return Answer::done(response.SerializeAsString());
}

Answer wait_for_key(const StoreTable& table, const v1::StoreRequest& request, const std::string& key) {
  return Answer::wait({table.wait_key(key), table.prefix()},
                      "key '" + printable(key) + "' of run '" + printable(request.run()) + "'");
}

Answer get_values(const StoreTable& table, const v1::StoreRequest& request) {
  v1::StoreResponse response;
  response.set_found(true);
  size_t bytes = 0;
  for (const std::string& key : request.keys()) {
    const std::string* value = table.find(key);
    if (value == nullptr && !request.no_wait()) return wait_for_key(table, request, key);
    if (value == nullptr)
      response.set_found(false);
    else if ((bytes += value->size()) > StoreRequestLimits::kAnswerBytesMax)
      return Answer::failed(Status::resource_exhausted("the values are more than " +
                                                       std::to_string(StoreRequestLimits::kAnswerBytesMax) +
                                                       " bytes; ask for fewer keys at once"));
    response.add_values(value == nullptr ? std::string() : *value);
  }
  return answer_of(response);
}

Answer check_keys(const StoreTable& table, const v1::StoreRequest& request) {
  v1::StoreResponse response;
  const std::string* missing = nullptr;
  int count = 0;
  for (const std::string& key : request.keys())
    if (!table.exists(key)) missing = missing == nullptr ? &key : missing, ++count;
  if (missing != nullptr && request.operation() == v1::STORE_WAIT && !request.no_wait()) {
    Answer answer = wait_for_key(table, request, *missing);
    if (count == request.keys_size()) return answer;
    // The keys that exist now count as found, even if they are deleted during the wait.
    v1::StoreRequest rest = request;
    rest.clear_keys();
    for (const std::string& key : request.keys())
      if (!table.exists(key)) rest.add_keys(key);
    answer.ask_with = rest.SerializeAsString();
    return answer;
  }
  response.set_found(missing == nullptr);
  if (request.with_value() && missing == nullptr && request.keys_size() == 1)
    if (const std::string* value = table.find(request.keys(0));
        value != nullptr && value->size() <= kAlongBytesMax)
      response.add_values(*value);
  return answer_of(response);
}

bool is_lookup(const v1::StoreRequest& request) {
  return request.operation() == v1::STORE_WAIT && request.no_wait() && request.with_value() &&
         request.keys_size() > 1;
}

Answer look_up(const StoreTable& table, const v1::StoreRequest& request) {
  v1::StoreResponse response;
  response.set_found(true);
  size_t bytes = 0;
  for (const std::string& key : request.keys()) {
    const std::string* value = table.find(key);
    if (value == nullptr && !table.exists(key)) response.set_found(false);
    const bool comes_along = value != nullptr && value->size() <= kAlongBytesMax && bytes < kLookupBytesMax;
    response.add_present(comes_along);
    if (!comes_along) continue;
    response.add_values(*value);
    bytes += value->size();
  }
  return answer_of(response);
}

Answer read_counter(const StoreTable& table, const v1::StoreRequest& request) {
  const std::string* value = table.find(request.keys(0));
  if (value == nullptr || request.amount() != 0) return Answer::log();
  auto number = number_in(request.keys(0), value);
  if (!number.is_ok()) return Answer::failed(number.status());
  if (std::to_string(*number) != *value) return Answer::log();  // Adding normalizes the text.
  v1::StoreResponse response;
  response.set_number(*number);
  response.add_values(*value);
  return answer_of(response);
}

Answer await_barrier(const StoreTable& table, const v1::StoreRequest& request) {
  auto number = number_in(request.keys(0), table.find(request.keys(0)));
  if (!number.is_ok()) return Answer::failed(number.status());
  if (*number < request.amount()) {
    Answer answer = wait_for_key(table, request, request.keys(0));
    answer.waits_for = "barrier '" + printable(request.keys(0)) + "': " + std::to_string(*number) + " of " +
                       std::to_string(request.amount()) + " have come";
    return answer;
  }
  v1::StoreResponse response;
  response.set_number(*number);
  response.set_found(true);
  return answer_of(response);
}

Answer await_queue_item(const StoreTable& table, const v1::StoreRequest& request) {
  if (table.queue_length(request.keys(0)) != 0) return Answer::log();
  return request.no_wait() ? Answer::done({}) : wait_for_key(table, request, request.keys(0));
}

Answer list_keys(const StoreTable& table) {
  std::string response;
  for (const auto listing = table.list(); !listing->is_done();) response += listing->take_slice();
  return Answer::done(std::move(response));
}

Answer number_answer(uint64_t number) {
  v1::StoreResponse response;
  response.set_number(static_cast<int64_t>(number));
  return answer_of(response);
}

}  // namespace rallypoint::rendezvous
