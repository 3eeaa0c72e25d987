// The operations of the worker store that only read one table. Each returns the answer, or says that the call
// must wait or go through the log (rendezvous/part.h). The requests must have passed validate(). Pure.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "rendezvous/part.h"
#include "rendezvous/store.pb.h"
#include "rendezvous/store/store_table.h"

namespace rallypoint::rendezvous {

/// Parses the start of the value as strtoll does, like PyTorch's server. A missing value counts as 0.
Result<int64_t> number_in(std::string_view key, const std::string* value);

/// The value on which a write to the request's first key builds, or null. A leftover counts as absent, so
/// that nothing of the last launch gets into the inputs of the next one.
const std::string* value_to_change(const StoreTable& table, const v1::StoreRequest& request);
Answer answer_of(const v1::StoreResponse& response);
/// A response that has only `number`.
Answer number_answer(uint64_t number);
Answer wait_for_key(const StoreTable& table, const v1::StoreRequest& request, const std::string& key);

Answer get_values(const StoreTable& table, const v1::StoreRequest& request);
/// Answers STORE_WAIT and STORE_CHECK.
Answer check_keys(const StoreTable& table, const v1::StoreRequest& request);
/// True for a STORE_WAIT of several keys with `no_wait` and `with_value`, in which an agent merges its reads.
bool is_lookup(const v1::StoreRequest& request);
/// As check_keys(), and short values come along: `present` says for each key whether its value does. Older
/// releases answer without both.
Answer look_up(const StoreTable& table, const v1::StoreRequest& request);
/// Answers a STORE_ADD that would change nothing. Any other must go through the log.
Answer read_counter(const StoreTable& table, const v1::StoreRequest& request);
/// Waits until the barrier's counter has reached the requested amount.
Answer await_barrier(const StoreTable& table, const v1::StoreRequest& request);
/// Waits until the queue has an item. The pop itself must go through the log.
Answer await_queue_item(const StoreTable& table, const v1::StoreRequest& request);
Answer list_keys(const StoreTable& table);

}  // namespace rallypoint::rendezvous
