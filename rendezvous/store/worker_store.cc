#include "rendezvous/store/worker_store.h"

#include <algorithm>

#include "raft/base/byte_order.h"
#include "raft/base/reason.h"
#include "rendezvous/row_hash.h"
#include "rendezvous/store/store_caching.h"
#include "rendezvous/store/store_ports.h"
#include "rendezvous/store/store_reads.h"
#include "rendezvous/store/store_request.h"

namespace rallypoint::rendezvous {
namespace {

constexpr uint64_t kVersion2TableBytesMax = 512 << 20;
constexpr uint64_t kVersion2StoreBytesMax = uint64_t{2} << 30;
/// A list of more keys is a long read.
constexpr size_t kListedAtOnceKeysMax = 256;
/// Ends the refusals at a limit. They are replicated, so the text of earlier versions must not change.
constexpr const char* kHowToFreeStores =
    "; 'rallypoint store list' shows the stores, and 'rallypoint store clear RUN' removes one";

std::string attempt_row(std::string_view run) {
  return WorkerStore::kAttemptRowPrefix + std::string(run);
}
std::string attempt_value(uint64_t attempt) {
  std::string value;
  append_big_endian<uint64_t>(value, attempt);
  return value;
}

bool honours_keep(const v1::StoreRequest& request, ClusterVersion version) {
  return request.keep() && request.attempt() == 0 && version >= since::kStoreLifetimes;
}

/// A STORE_COMPARE_SET may write nothing, so compare_set() keeps its key itself.
void keep_written(StoreTable& table, const v1::StoreRequest& request, storage::WriteBatch& rows) {
  switch (request.operation()) {
    case v1::STORE_SET:
    case v1::STORE_ADD:
    case v1::STORE_BARRIER:
    case v1::STORE_APPEND:
      for (const std::string& key : request.keys()) table.keep_key(key, rows);
      return;
    case v1::STORE_QUEUE_PUSH:
      return table.keep_queue(request.keys(0), rows);
    default:
      return;
  }
}

/// Sets StoreResponse.kept. A field that is appended to an encoded message becomes part of it.
Answer confirm_keep(Answer answer) {
  v1::StoreResponse field;
  field.set_kept(true);
  if (answer.what == Answer::What::kDone && answer.status.is_ok()) field.AppendToString(&answer.response);
  return answer;
}

}  // namespace

uint64_t WorkerStore::attempt_of(std::string_view run) const {
  const auto it = runs_.find(run);
  return it == runs_.end() ? 0 : it->second.attempt;
}

void WorkerStore::begin_attempt(const std::string& name, uint64_t attempt, Touched& touched, int64_t wall_us) {
  if (attempt <= attempt_of(name)) return;
  auto& named = *runs_.try_emplace(name).first;
  Run& run = named.second;
  drop(run, touched);
  run.attempt = attempt;
  run.table = std::make_unique<StoreTable>(name, attempt, is_incremental());
  if (version_ >= since::kStoreLifetimes) run.table->set_created(wall_us, rows_);
  tables_digest_ += run.table->digest();
  const std::string row = attempt_row(name), value = attempt_value(attempt);
  attempts_digest_ += row_hash(row, value);
  rows_.put(row, value);
  measure(named);
}

void WorkerStore::end_attempt(const std::string& name, uint64_t attempt, Touched& touched) {
  const auto it = runs_.find(name);
  if (it == runs_.end() || attempt == 0 || it->second.attempt != attempt) return;
  drop(it->second, touched);
  rows_.erase(attempt_row(name));
  measure(*it);
  if (!it->second.loose) runs_.erase(it);
}

/// Deletes the run's attempt and its table, and wakes the calls that wait for its keys.
void WorkerStore::drop(Run& run, Touched& touched) {
  if (run.attempt == 0) return;
  bytes_ -= run.table->bytes();
  tables_digest_ -= run.table->digest();
  const std::string& prefix = run.table->prefix();
  std::string_view row = prefix;
  const std::string name = StoreTable::cut_prefix(row)->first;
  attempts_digest_ -= row_hash(attempt_row(name), attempt_value(run.attempt));
  touched.push_back(prefix);
  run.table->erase_all(rows_);
  garbage_.take_from(run.table->garbage());
  run.table.reset();
  run.attempt = 0;
}

Result<const StoreTable*> WorkerStore::find(const v1::StoreRequest& request) const {
  const auto it = runs_.find(request.run());
  const Run* run = it == runs_.end() ? nullptr : &it->second;
  if (request.attempt() == 0)
    return run == nullptr ? nullptr : static_cast<const StoreTable*>(run->loose.get());
  const uint64_t current = run == nullptr ? 0 : run->attempt;
  if (current == request.attempt()) return static_cast<const StoreTable*>(run->table.get());
  const std::string which =
      "attempt " + std::to_string(request.attempt()) + " of run '" + printable(request.run()) + "' ";
  if (current == 0)
    return Status::failed_precondition(which +
                                       "is over, or has never begun: no attempt of that run is under way")
        .with_reason(Reason::kAttemptOver);
  return Status::failed_precondition(
      which + (request.attempt() < current ? "is over: attempt " : "has not begun: attempt ") +
      std::to_string(current) + " is under way")
        .with_reason(request.attempt() < current ? Reason::kAttemptOver : Reason::kNone);
}

Result<StoreTable*> WorkerStore::table_for(const v1::StoreRequest& request) {
  auto found = find(request);
  if (!found.is_ok()) return found.status();
  const bool is_new = *found == nullptr || ((*found)->has_only_leftovers() && growth_of(request).stores != 0);
  if (is_new && counted_stores() >= stores_max())
    return Status::resource_exhausted(
        "there are " + std::to_string(runs_.size()) +
        " runs with a worker store already" +
        (version_ >= since::kStoreLifetimes ? kHowToFreeStores : "; clear one that is not needed any more"));
  if (*found != nullptr) return const_cast<StoreTable*>(*found);
  Run& run = runs_[request.run()];
  run.loose = std::make_unique<StoreTable>(request.run(), 0, is_incremental());
  return run.loose.get();
}

Answer WorkerStore::apply(Kind kind, std::string_view bytes, const Moment& moment, Touched& touched) {
  v1::StoreRequest request;
  if (kind != Kind::kStoreCall || !request.ParseFromArray(bytes.data(), static_cast<int>(bytes.size())))
    return Answer::failed(Status::invalid_argument("malformed StoreRequest"));
  if (Status status = validate(request); !status.is_ok()) return Answer::failed(std::move(status));
  // A downgrade may have come between the proposal and its entry.
  if (version_ < since::kStorePorts && request.operation() > v1::STORE_ATTEMPT)
    return Answer::failed(unknown_operation(request.operation()));
  auto table = table_for(request);
  if (!table.is_ok()) return Answer::failed(table.status());
  const uint64_t bytes_before = (*table)->bytes(), digest_before = (*table)->digest();
  const size_t revoked_before = (*table)->revoked_patterns();
  const bool had_items = (*table)->keys() + (*table)->queue_items() != 0;
  Answer answer = write(**table, request, moment.now, touched);
  // A clear also drops the time of creation. That changes the digest, but nothing that a client has written.
  const bool cleared_nothing = version_ >= since::kStoreLifetimes && request.operation() == v1::STORE_CLEAR &&
                               !had_items && (*table)->revoked_patterns() == revoked_before;
  if (version_ >= since::kStorePorts && request.from_port() && request.attempt() == 0 &&
      (*table)->digest() != digest_before && !cleared_nothing)
    mark_written_by_port(**table, rows_);
  if (honours_keep(request, version_) && answer.status.is_ok()) {
    keep_written(**table, request, rows_);
    answer = confirm_keep(std::move(answer));
  }
  if (version_ >= since::kStoreLifetimes && !(*table)->created_wall_us() &&
      (request.attempt() != 0 || !(*table)->is_empty()))
    (*table)->set_created(std::max<int64_t>(moment.wall_us, 1), rows_);
  if ((*table)->revoked_patterns() != revoked_before) {
    runs_.at(request.run()).last_revocation = ++revocations_;
    touched.push_back((*table)->revocation_wait_key());
  }
  bytes_ += (*table)->bytes() - bytes_before;
  tables_digest_ += (*table)->digest() - digest_before;
  if (request.attempt() == 0 && answer.status.is_ok()) used_run_ = request.run();
  garbage_.take_from((*table)->garbage());
  const auto run = runs_.find(request.run());
  if (request.attempt() == 0)
    settle_loose(run);
  else
    measure(*run);
  // Ended keys count against no limit, so writers must not be able to outrun their removal.
  remove_ended(StoreSize{static_cast<size_t>(request.values_size()) + 1, bytes.size()}.work());
  return answer;
}

Answer WorkerStore::ask(Kind kind, std::string_view bytes) const {
  v1::StoreRequest request;
  if (kind != Kind::kStoreCall || !request.ParseFromArray(bytes.data(), static_cast<int>(bytes.size())))
    return Answer::failed(Status::invalid_argument("malformed StoreRequest"));
  if (Status status = validate(request); !status.is_ok()) return Answer::failed(std::move(status));
  auto table = find(request);
  if (!table.is_ok()) return Answer::failed(table.status());
  // read() also serves the log, where all releases must give the same answer.
  const auto answer_from = [&](const StoreTable& from) {
    return is_lookup(request) ? look_up(from, request) : read(from, request);
  };
  Answer answer = *table != nullptr ? answer_from(**table) : answer_from(StoreTable(request.run(), 0));
  if (honours_keep(request, version_)) return confirm_keep(std::move(answer));
  return answer;
}

std::optional<WorkerStore::LongList> WorkerStore::open_long_list(std::string_view bytes) const {
  v1::StoreRequest request;
  if (!request.ParseFromArray(bytes.data(), static_cast<int>(bytes.size())) ||
      request.operation() != v1::STORE_LIST || !validate(request).is_ok())
    return std::nullopt;
  const auto table = find(request);
  if (!table.is_ok() || *table == nullptr || (*table)->keys() <= kListedAtOnceKeysMax) return std::nullopt;
  return LongList{(*table)->list(), honours_keep(request, version_) ? confirm_keep({}).response : ""};
}

Status WorkerStore::room_for(const StoreTable& table, const v1::StoreRequest& request) const {
  Limits limits = limits_;
  if (version_ < since::kLargeStores) {
    limits.bytes_max = std::min(limits.bytes_max, kVersion2StoreBytesMax);
    limits.table.bytes_max = std::min(limits.table.bytes_max, kVersion2TableBytesMax);
  }
  // This is an upper bound: values that the request replaces are not subtracted.
  uint64_t bytes = 0;
  for (const std::string& key : request.keys()) bytes += key.size();
  for (const std::string& value : request.values())
    bytes += value.size() + (request.operation() == v1::STORE_QUEUE_PUSH ? request.keys(0).size() : 0);
  if (bytes_ + bytes > limits.bytes_max + static_cast<uint64_t>(use_.leftover_bytes))
    return Status::resource_exhausted(
        "the worker stores of this cluster are full: " + std::to_string(bytes_) + " bytes of at most " +
        std::to_string(limits.bytes_max) + (version_ >= since::kStoreLifetimes ? kHowToFreeStores : ""))
        .with_reason(version_ >= since::kStoreLifetimes ? Reason::kAllStoresFull : Reason::kStoreFull);
  return table.room_for(static_cast<size_t>(std::max(request.keys_size(), request.values_size())), bytes,
                        limits.table);
}

bool WorkerStore::changes_ports(const StoreTable& table, const v1::StoreRequest& request) const {
  if (version_ < since::kStorePorts) return false;
  // While an attempt is under way, new clients use its table and not this one.
  if (attempt_of(request.run()) != 0 && !is_attached(table, request)) return false;
  return request.operation() != v1::STORE_ATTACH || !is_attached(table, request);
}

/// Applies STORE_ADD and STORE_BARRIER.
Answer WorkerStore::add(StoreTable& table, const v1::StoreRequest& request, Touched& touched) {
  v1::StoreResponse response;
  const std::string& first = request.keys(0);
  const bool barrier = request.operation() == v1::STORE_BARRIER;
  const std::string* value = value_to_change(table, request);
  auto number = number_in(first, value);
  if (!number.is_ok()) return Answer::failed(number.status());
  if (Status status = room_for(table, request); !status.is_ok()) return Answer::failed(std::move(status));
  // Wraps on overflow, as torch's own server does.
  const auto sum = static_cast<int64_t>(static_cast<uint64_t>(*number) +
                                        static_cast<uint64_t>(barrier ? 1 : request.amount()));
  // A barrier wakes the waiting calls only when its key is created and when it is complete. Waking them at
  // each arrival would cost fifty million evaluations for ten thousand ranks.
  const bool wakes = !barrier || value == nullptr || sum >= request.amount();
  const bool reads_leftover = value != nullptr && table.is_leftover(first);
  if (!reads_leftover) table.set(first, std::to_string(sum), rows_);
  if (wakes) touched.push_back(table.wait_key(first));
  if (barrier) return await_barrier(table, request);
  response.set_number(sum);
  response.add_values(std::to_string(sum));
  return answer_of(response);
}

void WorkerStore::set_and_wake(StoreTable& table, std::string_view key, std::string_view value,
                               Touched& touched) {
  table.set(key, value, rows_);
  touched.push_back(table.wait_key(key));
}

Answer WorkerStore::set(StoreTable& table, const v1::StoreRequest& request, Touched& touched) {
  if (Status status = room_for(table, request); !status.is_ok()) return Answer::failed(std::move(status));
  for (int i = 0; i < request.keys_size(); ++i)
    set_and_wake(table, request.keys(i), request.values(i), touched);
  return Answer::done({});
}

Answer WorkerStore::compare_set(StoreTable& table, const v1::StoreRequest& request, Touched& touched) {
  const std::string& expected = request.values(0);
  const std::string* value = value_to_change(table, request);
  const bool matches = value != nullptr ? *value == expected : expected.empty();
  v1::StoreResponse response;
  if (!matches) {
    // For a missing key, PyTorch's server returns the expected value too.
    response.add_values(value != nullptr ? *value : expected);
    return answer_of(response);
  }
  if (Status status = room_for(table, request); !status.is_ok()) return Answer::failed(std::move(status));
  set_and_wake(table, request.keys(0), request.values(1), touched);
  if (honours_keep(request, version_)) table.keep_key(request.keys(0), rows_);
  response.add_values(request.values(1));
  response.set_found(true);
  return answer_of(response);
}

Answer WorkerStore::append(StoreTable& table, const v1::StoreRequest& request, Touched& touched) {
  const std::string& key = request.keys(0);
  const std::string* value = value_to_change(table, request);
  if (value != nullptr && value->size() + request.values(0).size() > StoreRequestLimits::kValueBytesMax)
    return Answer::failed(Status::resource_exhausted(
        "key '" + printable(key) + "' holds " + std::to_string(value->size()) + " bytes; a value may have " +
        std::to_string(StoreRequestLimits::kValueBytesMax)));
  if (Status status = room_for(table, request); !status.is_ok()) return Answer::failed(std::move(status));
  table.append(key, request.values(0), rows_);
  touched.push_back(table.wait_key(key));
  return Answer::done({});
}

Answer WorkerStore::push(StoreTable& table, const v1::StoreRequest& request, Touched& touched) {
  if (Status status = room_for(table, request); !status.is_ok()) return Answer::failed(std::move(status));
  const std::string& key = request.keys(0);
  for (const std::string& item : request.values()) table.push(key, item, rows_);
  touched.push_back(table.wait_key(key));
  return number_answer(table.queue_length(key));
}

Answer WorkerStore::pop(StoreTable& table, const v1::StoreRequest& request) {
  const size_t length = table.queue_length(request.keys(0));
  if (length == 0) return await_queue_item(table, request);
  v1::StoreResponse response;
  response.set_number(static_cast<int64_t>(length));
  response.set_found(true);
  response.add_values(table.pop(request.keys(0), rows_));
  return answer_of(response);
}

/// Applies STORE_ATTACH, STORE_RENEW and STORE_DETACH.
Answer WorkerStore::update_port(StoreTable& table, const v1::StoreRequest& request, Instant now) {
  v1::StoreResponse response;
  response.set_found(request.operation() == v1::STORE_RENEW && !is_attached(table, request) &&
                     table.keys() == 0);
  if (changes_ports(table, request))
    if (Status status = apply_port(table, request, now, rows_); !status.is_ok())
      return Answer::failed(std::move(status));
  response.set_number(static_cast<int64_t>(attempt_of(request.run())));
  return answer_of(response);
}

Answer WorkerStore::write(StoreTable& table, const v1::StoreRequest& request, Instant now, Touched& touched) {
  switch (request.operation()) {
    case v1::STORE_SET:
      return set(table, request, touched);
    case v1::STORE_ADD:
    case v1::STORE_BARRIER:
      return add(table, request, touched);
    case v1::STORE_COMPARE_SET:
      return compare_set(table, request, touched);
    case v1::STORE_APPEND:
      return append(table, request, touched);
    case v1::STORE_QUEUE_PUSH:
      return push(table, request, touched);
    case v1::STORE_QUEUE_POP:
      return pop(table, request);
    case v1::STORE_DELETE: {
      v1::StoreResponse response;
      response.set_found(table.erase(request.keys(0), rows_));
      return answer_of(response);
    }
    case v1::STORE_CLEAR: {
      const size_t deleted = table.keys();
      table.clear(rows_);
      return number_answer(deleted);
    }
    case v1::STORE_CACHE:
      return apply_cache(table, request, now, rows_);
    case v1::STORE_ATTACH:
    case v1::STORE_RENEW:
    case v1::STORE_DETACH:
      return update_port(table, request, now);
    default:
      return read(table, request);  // A read may come through the log too.
  }
}

Answer WorkerStore::read(const StoreTable& table, const v1::StoreRequest& request) const {
  switch (request.operation()) {
    case v1::STORE_GET:
      return get_values(table, request);
    case v1::STORE_WAIT:
    case v1::STORE_CHECK:
      return check_keys(table, request);
    case v1::STORE_ADD:
      return read_counter(table, request);
    case v1::STORE_BARRIER:
      return await_barrier(table, request);
    case v1::STORE_COUNT:
      return number_answer(table.keys());
    case v1::STORE_LIST:
      return list_keys(table);
    case v1::STORE_QUEUE_POP:
      return await_queue_item(table, request);
    case v1::STORE_QUEUE_LENGTH:
      return number_answer(table.queue_length(request.keys(0)));
    case v1::STORE_CACHE:
      return version_ >= since::kStorePorts ? ask_cache(table, request) : Answer::done({});
    case v1::STORE_FETCH:
      return ask_fetch(table, request);
    case v1::STORE_ATTACH:
    case v1::STORE_RENEW:
    case v1::STORE_DETACH:
      return changes_ports(table, request) ? Answer::log() : number_answer(attempt_of(request.run()));
    case v1::STORE_ATTEMPT:
      return number_answer(attempt_of(request.run()));
    default:
      return Answer::log();
  }
}

void WorkerStore::collect_changes(storage::WriteBatch& batch) {
  batch.append(std::move(rows_));
}

uint64_t WorkerStore::digest() const {
  return attempts_digest_ * 31 + tables_digest_;
}

std::vector<std::string> WorkerStore::runs_revoked_after(uint64_t count) const {
  std::vector<std::string> names;
  for (const auto& [name, run] : runs_)
    if (run.last_revocation > count) names.push_back(name);
  return names;
}

}  // namespace rallypoint::rendezvous
