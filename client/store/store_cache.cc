#include "client/store/store_cache.h"

#include <algorithm>
#include <charconv>
#include <utility>

#include "rendezvous/tcpstore/cache_rules.h"
#include "rendezvous/tcpstore/translate.h"

namespace rallypoint::client {
namespace {

/// So few reads are not worth a log entry, nor the delay of a later change. They are one get() by each of
/// eight ranks, as at NCCL's start.
constexpr int kReadsBeforeCaching = 16;
/// Of one fetch. Further keys go with the next one.
constexpr int kFetchKeysMax = 1024;
constexpr int kKeysAheadMin = 8;
/// Of all caches of a port. The cache that exceeds it drops its values.
constexpr size_t kCachedBytesMax = 256 << 20;
constexpr size_t kCacheEntryOverheadBytes = 128;
/// A request may name a key many times. A larger reply is left to the cluster, which has a limit for it.
constexpr size_t kCachedReplyBytesMax = 64 << 20;

}  // namespace

PatternCache::PatternCache(StoreLink& link, std::string pattern, size_t& all_bytes, PassOn pass_on)
    : link_(link),
      pattern_(std::move(pattern)),
      all_bytes_(all_bytes),
      pass_on_(std::move(pass_on)),
      keys_ahead_(kKeysAheadMin) {}

PatternCache::~PatternCache() {
  link_.cancel(state_call_);
  link_.cancel(fetch_call_);
  all_bytes_ -= bytes_;
}

bool PatternCache::take_used() {
  return std::exchange(used_, false) || !readers_.empty();
}

bool PatternCache::try_answer(const tcpstore::ReadView& read, Instant arrived, std::string& out) {
  if (!is_caching() || arrived >= lease_end_) return false;
  const bool wants_values = read.op == tcpstore::Op::kGet || read.op == tcpstore::Op::kMultiGet;
  const size_t before = out.size();
  for (const std::string_view key : read.keys) {
    const auto it = values_.find(key);
    if (it == values_.end() || out.size() - before > kCachedReplyBytesMax) {
      out.resize(before);
      return false;
    }
    if (wants_values) tcpstore::append_text(out, it->second);
  }
  if (!wants_values) out.push_back('\0');
  return true;
}

void PatternCache::read(const StoreCallPtr& call) {
  used_ = true;
  if (state_ == State::kCounting) {
    keys_read_ += call->request.keys_size();
    if (keys_read_ > kReadsBeforeCaching) enter(State::kAsking);
  }
  if (state_ == State::kCounting || state_ == State::kOff) return pass_on_(call, false);
  Reader reader{call};
  if (is_caching() && serve(reader, {})) return;
  readers_.emplace(call->id, std::move(reader));
  call->withdraw = [this, id = call->id] { readers_.erase(id); };
  fetch();
}

void PatternCache::remember(const std::string& key, std::string value) {
  if (is_caching() && all_bytes_ + value.size() < kCachedBytesMax) insert(key, std::move(value));
}

void PatternCache::enter(State state) {
  state_ = state;
  if (state == State::kOff) {
    link_.cancel(std::exchange(state_call_, 0));
    link_.cancel(std::exchange(fetch_call_, 0));
    return drop_values();
  }
  // In kCaching the member holds this call until the pattern is revoked. The lease alone would be safe, but a
  // SET has no reply, so programs expect others to see it soon without knowing that it is complete.
  v1::StoreRequest request = make_request(v1::STORE_CACHE);
  request.set_amount(cache_id_);
  state_call_ = link_.call(std::move(request), [this](const Result<v1::StoreResponse>& answer) {
    state_call_ = 0;
    // Members of older releases answer with an error.
    if (state_ != State::kAsking || !answer.is_ok() || answer->number() == 0) return enter(State::kOff);
    cache_id_ = answer->number();
    enter(State::kCaching);
  });
  fetch();
}

v1::StoreRequest PatternCache::make_request(v1::StoreOperation operation) const {
  v1::StoreRequest request;
  request.set_operation(operation);
  request.add_keys(pattern_);
  return request;
}

void PatternCache::fetch() {
  if (!is_caching() || fetch_call_ != 0) return;
  v1::StoreRequest request = make_request(v1::STORE_FETCH);
  Keys asked;
  for (auto it = readers_.begin(); it != readers_.end();) {
    it->second.fetched = true;
    if (add_needed_keys(it->second, asked, request)) {
      ++it;
    } else {
      pass_on_(it->second.call, false);
      it = readers_.erase(it);
    }
  }
  if (readers_.empty()) return;
  if (!asked.empty()) add_keys_ahead(asked, request);
  fetch_request_ = request;
  fetch_call_ =
      link_.call(std::move(request), [this, sent = link_.channel().now()](Result<v1::StoreResponse> answer) {
        on_fetched(sent, std::move(answer));
      });
}

bool PatternCache::add_needed_keys(Reader& reader, Keys& asked, v1::StoreRequest& request) const {
  // Ranks read the same lists, so a reader whose next key is asked for already is likely to need nothing
  // else.
  const std::string* next = first_uncached(reader);
  if (next == nullptr || asked.contains(*next)) return true;
  const auto& keys = reader.call->request.keys();
  for (int i = reader.cached; i < keys.size() && request.keys_size() <= kFetchKeysMax; ++i) {
    if (values_.contains(keys[i])) continue;
    if (tcpstore::pattern_of(keys[i]) != pattern_) return false;
    if (asked.insert(keys[i]).second) request.add_keys(keys[i]);
  }
  return true;
}

void PatternCache::add_keys_ahead(const Keys& asked, v1::StoreRequest& request) const {
  constexpr size_t kKeyBytesMax =
      1024;  // the next key may be longer, and must not be too long for the cluster
  const std::string last = *request.keys().rbegin();
  const std::string stem = last.substr(0, last.find_last_not_of("0123456789") + 1);
  uint64_t number = 0;
  const auto parsed = std::from_chars(last.data() + stem.size(), last.data() + last.size(), number);
  if (parsed.ec != std::errc() || last.size() > kKeyBytesMax) return;
  const std::string previous = stem + std::to_string(number - 1);
  if (!values_.contains(previous) && !asked.contains(previous)) return;
  for (int i = 0; i < keys_ahead_ && request.keys_size() <= kFetchKeysMax; ++i) {
    std::string key = stem + std::to_string(++number);
    if (!values_.contains(key) && !asked.contains(key)) request.add_keys(std::move(key));
  }
}

void PatternCache::on_fetched(Instant sent, Result<v1::StoreResponse> answer) {
  fetch_call_ = 0;
  const v1::StoreRequest request = std::exchange(fetch_request_, {});
  if (!answer.is_ok() || answer->number() != cache_id_ || answer->present_size() >= request.keys_size() ||
      std::count(answer->present().begin(), answer->present().end(), true) != answer->values_size())
    return enter(State::kOff);
  lease_end_ = sent + tcpstore::kCacheLease;
  Keys missing;
  for (int i = 0, value = 0; i < answer->present_size(); ++i) {
    if (answer->present(i))
      insert(request.keys(i + 1), std::move(*answer->mutable_values(value++)));
    else
      missing.insert(request.keys(i + 1));
  }
  // The window grows while guesses are right, and shrinks when keys are missing or values are large.
  if (answer->present_size() != 0) keys_ahead_ = std::max(kKeysAheadMin, 3 * answer->values_size());
  for (auto it = readers_.begin(); it != readers_.end();)
    it = serve(it->second, missing) ? readers_.erase(it) : std::next(it);
  if (all_bytes_ > kCachedBytesMax) drop_values();
  fetch();
}

bool PatternCache::serve(Reader& reader, const Keys& missing) {
  const v1::StoreRequest& request = reader.call->request;
  if (const std::string* key = first_uncached(reader)) {
    if (!reader.fetched || !missing.contains(*key)) return false;
    const auto is_known = [&](const std::string& each) {
      return missing.contains(each) || values_.contains(each);
    };
    pass_on_(reader.call, std::all_of(request.keys().begin(), request.keys().end(), is_known));
    return true;
  }
  // The lease may be over by now. It is enough that the values were current at some time since the call
  // arrived.
  if (reader.call->arrived >= lease_end_) return false;
  v1::StoreResponse response;
  response.set_found(true);
  size_t bytes = 0;
  for (int i = 0;
       request.operation() == v1::STORE_GET && i < request.keys_size() && bytes <= kCachedReplyBytesMax;
       ++i) {
    response.add_values(values_.at(request.keys(i)));
    bytes += response.values(i).size();
  }
  if (bytes > kCachedReplyBytesMax)
    pass_on_(reader.call, false);
  else
    reader.call->finish(std::move(response));
  return true;
}

const std::string* PatternCache::first_uncached(Reader& reader) const {
  const auto& keys = reader.call->request.keys();
  while (reader.cached < keys.size() && values_.contains(keys[reader.cached])) ++reader.cached;
  return reader.cached < keys.size() ? &keys[reader.cached] : nullptr;
}

void PatternCache::insert(const std::string& key, std::string value) {
  const size_t bytes = key.size() + value.size() + kCacheEntryOverheadBytes;
  if (!values_.try_emplace(key, std::move(value)).second) return;
  bytes_ += bytes;
  all_bytes_ += bytes;
}

void PatternCache::drop_values() {
  decltype(values_)().swap(values_);
  all_bytes_ -= std::exchange(bytes_, 0);
  for (const auto& [id, reader] : std::exchange(readers_, {})) pass_on_(reader.call, false);
}

}  // namespace rallypoint::client
