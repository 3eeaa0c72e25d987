#include "server/state/kept_answers.h"

#include <algorithm>
#include <charconv>

#include "raft/base/crc32c.h"
#include "raft/base/known_texts.h"
#include "raft/base/server_bug.h"
#include "server/state/command.pb.h"
#include "server/state/rows.h"
#include "storage/service/shortened.h"

namespace rallypoint::server {
namespace {
/// A larger response is worth forgetting alone.
constexpr size_t kSmallResponse = 200;
/// The text of an error does not count against the limit, and it may quote a request. So a retry gets at most this much of it.
constexpr size_t kKeptTextBytesMax = 2000;

mvcc::Outcome with_bounded_text(mvcc::Outcome outcome, ClusterVersion version) {
  if (version >= since::kBoundedTexts && outcome.status.message().size() > kKeptTextBytesMax)
    outcome.status = Status(outcome.status.code(), service::shortened(outcome.status.message(), kKeptTextBytesMax), outcome.status.reason());
  return outcome;
}

/// The key or the session of an owner whose name for it was taken.
std::string separate_name(uint64_t owner, std::string_view name) { return (std::to_string(owner) + '\n').append(name); }

/// A write may be sent again after authentication was switched on or off.
bool is_same_owner(uint64_t a, uint64_t b) { return a == b || a == 0 || b == 0; }

/// Null if the user has nothing in this KeptAnswers::ByUser.
template <class Map>
typename Map::mapped_type oldest_of_user(const Map& items, uint64_t user) {
  const auto it = items.lower_bound({user, 0});
  return it != items.end() && it->first.first == user ? it->second : nullptr;
}
}  // namespace

size_t KeptAnswers::response_bytes(const Kept& kept) const {
  return kept.counts_as != 0 && version_ >= since::kDigestsWithoutTexts ? kept.counts_as : kept.outcome.response.size();
}

size_t KeptAnswers::bytes_of(const Answers::value_type& answer) const {
  const size_t text = version_ >= since::kDigestsWithoutTexts ? 0 : answer.second.outcome.status.message().size();
  return 2 * answer.first.size() + response_bytes(answer.second) + text + 160;
}

/// What an answer tells of the state is in the state's own digest.
uint64_t KeptAnswers::digest_of(uint64_t request_hash, const mvcc::Outcome& outcome) const {
  return request_hash * 31 + (version_ >= since::kDigestsWithoutTexts ? static_cast<uint64_t>(outcome.status.code()) : crc32c(0, outcome.response));
}

uint64_t KeptAnswers::hash_of(std::string_view request) {
  return uint64_t{crc32c(0, request)} << 32 | crc32c(0x9e3779b9, request);
}

std::optional<KeptAnswers::Place> KeptAnswers::parse(std::string_view text) {
  const size_t slash = text.rfind('/');
  if (slash == std::string_view::npos || slash == 0) return std::nullopt;
  const std::string_view digits = text.substr(slash + 1);
  uint64_t sequence = 0;
  const auto [end, error] = std::from_chars(digits.data(), digits.data() + digits.size(), sequence);
  // One text for one number, so that two keys never share a place.
  if (error != std::errc() || end != digits.data() + digits.size() || sequence == 0 || digits.front() == '0') return std::nullopt;
  return Place{std::string(text.substr(0, slash)), sequence};
}

std::optional<KeptAnswers::Place> KeptAnswers::place_of(const WriteKey& key) const {
  if (version_ < since::kAnswersPerClient || key.answered_below == 0) return std::nullopt;
  return parse(key.text);
}

void KeptAnswers::set_version(ClusterVersion version, Instant now) {
  const bool is_raised = version_ < since::kAnswersPerClient && version >= since::kAnswersPerClient;
  // Before version 5 a client could make such a session itself.
  if ((version_ >= since::kAnswersPerUser) != (version >= since::kAnswersPerUser)) end_separate_sessions();
  if (version_ >= since::kAnswersPerClient && version < since::kAnswersPerClient) dissolve_sessions();
  if (is_raised) {
    // Nobody has noted what was dropped. In a list that is half empty, only what was older than the window.
    const bool is_half_empty = order_.empty() || (plain_.answers < settings_.answers_max / 2 && plain_.bytes < settings_.bytes_max / 2);
    dropped_at_ = is_half_empty ? now - settings_.window : order_.begin()->second->second.at;
    raised_at_ = now;
    is_dropped_at_unwritten_ = true;
  }
  if (version < since::kAnswerOwners)
    for (Answers::value_type& answer : by_key_)
      if (std::exchange(answer.second.owner, 0) != 0) write(answer);
  if (version < since::kAnswersPerUser)
    for (Answers::value_type& answer : by_key_)
      if (std::exchange(answer.second.user, 0) != 0) write(answer);
  version_ = version;
  plain_ = in_sessions_ = {};
  large_.clear();
  digest_ = 0;
  for (Answers::value_type& answer : by_key_) count(answer, true);
  user_sessions_.clear();
  for (auto& session : sessions_) index_by_user(session);
  limit_plain();
}

/// Their answers are like all others from now on, in rows that release 0.1.0 reads.
void KeptAnswers::dissolve_sessions() {
  for (auto& answer : by_key_) {
    order_.emplace(answer.second.serial, &answer);
    const bool was_in_session = std::exchange(answer.second.session, nullptr) != nullptr;
    if (std::exchange(answer.second.counts_as, 0) != 0 || was_in_session) write(answer);
  }
  sessions_.clear();
  by_use_.clear();
  is_dropped_at_unwritten_ = false;
  changes_.erase(std::string(rows::kDroppedAnswers));
}

void KeptAnswers::end_separate_sessions() {
  for (auto it = sessions_.begin(); it != sessions_.end();)
    if (auto& session = *it++; session.first.find('\n') != std::string::npos) end_session(session);
}

const KeptAnswers::Answers::value_type* KeptAnswers::find_own(std::string_view text, uint64_t owner) const {
  auto it = by_key_.find(std::string(text));
  if (it != by_key_.end() && is_same_owner(it->second.owner, owner)) return &*it;
  if (owner == 0 || version_ < since::kAnswersPerUser) return nullptr;
  it = by_key_.find(separate_name(owner, text));
  return it == by_key_.end() || it->second.owner != owner ? nullptr : &*it;
}

const KeptAnswers::Session* KeptAnswers::find_own_session(const std::string& name, uint64_t owner) const {
  const auto it = sessions_.find(name);
  if (it == sessions_.end()) return nullptr;
  const bool is_own = version_ < since::kAnswersPerUser || is_same_owner(it->second.answers.rbegin()->second->second.owner, owner);
  return is_own ? &it->second : nullptr;
}

std::string KeptAnswers::stored_key(const WriteKey& key) const {
  std::string text(key.text);
  const auto place = version_ >= since::kAnswersPerUser && key.owner != 0 ? place_of(key) : std::nullopt;
  if (!place) return text;
  const bool is_taken = by_key_.contains(text) || (sessions_.contains(place->session) && find_own_session(place->session, key.owner) == nullptr);
  return is_taken || sessions_.contains(separate_name(key.owner, place->session)) ? separate_name(key.owner, text) : text;
}

const mvcc::Outcome* KeptAnswers::find(const WriteKey& key, uint64_t request_hash, Instant now) const {
  if (version_ >= since::kAnswersPerUser && key.text.find('\n') != std::string_view::npos) {
    static const mvcc::Outcome kLineFeed{Status::invalid_argument("rallypoint: an idempotency key must not contain a line feed"), {}};
    return &kLineFeed;
  }
  if (key.owner == 0 && !by_key_.contains(std::string(key.text)) && !is_lost(key, now)) return nullptr;  // the usual case
  if (const Answers::value_type* own = find_own(key.text, key.owner))
    return own->second.request_hash == request_hash ? &own->second.outcome : &other_request_;
  if (const auto foreign = by_key_.find(std::string(key.text)); foreign != by_key_.end()) {
    // A client may send a write again with a new token for its run, which is another owner.
    const bool may_be_same_write = key.first_sent.us != 0 && foreign->second.request_hash == request_hash;
    if (may_be_same_write) return &other_request_;
  }
  if (by_key_.contains(stored_key(key))) return &other_request_;
  return is_lost(key, now) && !RALLY_SERVER_BUG(kLostAnswersRepeat) ? &lost_ : nullptr;
}

bool KeptAnswers::is_lost(const WriteKey& key, Instant now) const {
  const auto place = place_of(key);
  if (!place) return false;
  const Instant first_sent = now - key.first_sent - Duration::micros(key.first_sent.us / 100) - settings_.first_sent_margin;
  const Session* named = find_own_session(place->session, key.owner);
  const Session* separate = key.owner == 0 || version_ < since::kAnswersPerUser ? nullptr : find_own_session(separate_name(key.owner, place->session), key.owner);
  for (const Session* session : {named, separate})
    if (session != nullptr && place->sequence < session->floor) return true;
  const Session* newest = separate != nullptr ? separate : named;
  if (newest != nullptr && newest->began < first_sent) return false;  // it has all from its floor on
  if (key.first_sent.us == 0 || first_sent > dropped_at_) return false;
  // The sessions of one user end in the order of their use. If an older one is still here, only others have lost answers.
  const auto* oldest = oldest_of_user(user_sessions_, key.user);
  // A new run token may come from another user than that of the first try, so the session must be its own.
  return oldest == nullptr || oldest->second.used >= first_sent || oldest->second.answers.rbegin()->second->second.owner != key.owner;
}

bool KeptAnswers::has_answer(const std::string& key, uint64_t owner) const {
  if (key.empty()) return false;
  const Answers::value_type* answer = find_own(key, owner);
  return answer != nullptr && answer->second.outcome.status.code() != Code::kOutcomeUnknown;
}

void KeptAnswers::keep(const WriteKey& key, uint64_t request_hash, const mvcc::Outcome& outcome, Instant now, size_t counts_as) {
  if (version_ < since::kDigestsWithoutTexts) counts_as = 0;
  const uint64_t user = version_ >= since::kAnswersPerUser ? key.user : 0;
  const auto [it, is_new] = by_key_.emplace(stored_key(key), Kept{next_serial_++, request_hash, with_bounded_text(outcome, version_), now, counts_as, key.owner, user});
  RALLY_CHECK(is_new);
  write(*it);
  if (const auto place = place_of({it->first, key.answered_below, {}})) return keep_in_session(*place, key.answered_below, *it);
  count(*it, true);
  order_.emplace_hint(order_.end(), it->second.serial, &*it);
  limit_plain();
}

const mvcc::Outcome* KeptAnswers::find_higher_in_session(const WriteKey& key) const {
  const auto place = parse(key.text);
  const Session* session = place ? find_own_session(place->session, key.owner) : nullptr;
  if (session == nullptr) return nullptr;
  const auto& [sequence, answer] = *session->answers.rbegin();
  return sequence > place->sequence ? &answer->second.outcome : nullptr;
}

void KeptAnswers::keep_in_session(const Place& place, uint64_t answered_below, Answers::value_type& answer) {
  const auto [it, is_new] = sessions_.try_emplace(place.session);
  Session& session = it->second;
  if (is_new) session.began = answer.second.at;
  else by_use_.erase(session.used_serial);
  if (session.user != 0) user_sessions_.erase({session.user, session.used_serial});
  session.used = answer.second.at;
  session.used_serial = answer.second.serial;
  by_use_.emplace(session.used_serial, &*it);

  answer.second.session = &session;
  answer.second.sequence = place.sequence;
  session.answers.emplace(place.sequence, &answer);
  count(answer, true);
  // A mark above the write itself would drop what was just kept; our clients never send one.
  session.floor = std::max(session.floor, std::min(answered_below, place.sequence));
  while (session.answers.begin()->first < session.floor) {
    drop(*session.answers.begin()->second);
    session.answers.erase(session.answers.begin());
  }
  index_by_user(*it);
  limit(session);
}

void KeptAnswers::index_by_user(Sessions::value_type& session) {
  const uint64_t user = session.second.user = session.second.answers.rbegin()->second->second.user;
  if (user != 0) user_sessions_.emplace(std::pair(user, session.second.used_serial), &session);
}

bool KeptAnswers::is_over_limit(const Share& share) const { return share.answers > settings_.answers_max || share.bytes > settings_.bytes_max; }

uint64_t KeptAnswers::largest_user(const Total& total) const {
  const auto amount = total.bytes > settings_.bytes_max ? &Share::bytes : &Share::answers;
  size_t without_user = total.*amount;
  std::pair<size_t, uint64_t> most;
  for (const auto& [user, share] : total.users) {
    without_user -= share.*amount;
    if (share.*amount > most.first) most = {share.*amount, user};
  }
  return most.first > without_user ? most.second : 0;
}

void KeptAnswers::limit(Session& session) {
  while (session.answers.size() > settings_.session_answers_max) {
    const auto lowest = session.answers.begin();
    session.floor = lowest->first + 1;
    drop(*lowest->second);
    session.answers.erase(lowest);
  }
  write(*session.answers.rbegin()->second);  // it tells of the session
  while (is_over_limit(in_sessions_)) {
    const uint64_t user = largest_user(in_sessions_);
    auto* large = in_sessions_.bytes > settings_.bytes_max ? oldest_of_user(in_sessions_.droppable, user) : nullptr;
    auto* oldest = oldest_of_user(user_sessions_, user);
    if (large != nullptr) forget_response(*large);
    else if (oldest != nullptr && &oldest->second != &session) end_session(*oldest);
    else break;
  }
  while (large_.size() > 1 && in_sessions_.bytes > settings_.bytes_max) forget_response(*large_.begin()->second);
  while (by_use_.size() > 1 && is_over_limit(in_sessions_)) end_session(*by_use_.begin()->second);
}

/// Whoever asks for it learns that the write was sent before, and it is not executed again.
void KeptAnswers::forget_response(Answers::value_type& answer) {
  count(answer, false);
  answer.second.outcome = lost_;
  answer.second.counts_as = 0;
  count(answer, true);
  write(answer);
}

void KeptAnswers::limit_plain() {
  while (is_over_limit(plain_)) {
    auto* oldest = oldest_of_user(plain_.droppable, largest_user(plain_));
    drop_plain(oldest != nullptr ? *oldest : *order_.begin()->second);
  }
}

void KeptAnswers::replace(std::string_view key, const mvcc::Outcome& outcome, uint64_t owner) {
  const Answers::value_type* own = find_own(key, owner);
  RALLY_CHECK(own != nullptr);
  const auto it = by_key_.find(own->first);
  count(*it, false);
  it->second.outcome = with_bounded_text(outcome, version_);
  count(*it, true);
  write(*it);
  if (it->second.session != nullptr) limit(*it->second.session);
  else limit_plain();
}

void KeptAnswers::expire(Instant now) {
  while (!order_.empty() && order_.begin()->second->second.at + settings_.window < now) drop_plain(*order_.begin()->second);
  while (!by_use_.empty() && by_use_.begin()->second->second.used + settings_.window < now) end_session(*by_use_.begin()->second);
}

void KeptAnswers::end_session(Sessions::value_type& session) {
  note_dropped(session.second.used);
  for (const auto& [sequence, answer] : session.second.answers) drop(*answer);
  by_use_.erase(session.second.used_serial);
  user_sessions_.erase({session.second.user, session.second.used_serial});
  sessions_.erase(sessions_.find(session.first));
}

void KeptAnswers::drop_plain(Answers::value_type& answer) {
  if (version_ >= since::kAnswersPerClient && answer.second.at <= raised_at_ && parse(answer.first)) note_dropped(answer.second.at);
  order_.erase(answer.second.serial);
  drop(answer);
}

void KeptAnswers::drop(Answers::value_type& answer) {
  count(answer, false);
  if (answer.second.serial < stored_below_) changes_.erase(rows::numbered(rows::kKeptAnswer, answer.second.serial));
  by_key_.erase(by_key_.find(answer.first));
}

void KeptAnswers::note_dropped(Instant at) {
  if (at <= dropped_at_) return;
  dropped_at_ = at;
  is_dropped_at_unwritten_ = true;
}

void KeptAnswers::count(Answers::value_type& answer, bool in) {
  const Kept& kept = answer.second;
  const size_t bytes = bytes_of(answer);
  Total& total = kept.session != nullptr ? in_sessions_ : plain_;
  // Unsigned numbers: taking out is adding the complement.
  const auto add_to = [&](Share& share) {
    share.answers += in ? 1 : -size_t{1};
    share.bytes += in ? bytes : -bytes;
  };
  add_to(total);
  if (kept.user != 0) {
    const auto owned = total.users.try_emplace(kept.user).first;
    add_to(owned->second);
    if (owned->second.answers == 0) total.users.erase(owned);
    const std::pair place(kept.user, kept.serial);
    if (!in) total.droppable.erase(place);
    else if (kept.session == nullptr || response_bytes(kept) > kSmallResponse) total.droppable.emplace(place, &answer);
  }
  if (kept.session != nullptr && response_bytes(kept) > kSmallResponse) {
    if (in) large_.emplace(kept.serial, &answer);
    else large_.erase(kept.serial);
  }
  const uint64_t digest = digest_of(kept.request_hash, kept.outcome);
  digest_ += in ? digest : -digest;
}

void KeptAnswers::write(Answers::value_type& answer) {
  if (!std::exchange(answer.second.is_unwritten, true)) unwritten_.push_back(answer.first);
}

void KeptAnswers::collect_changes(storage::WriteBatch& batch) {
  for (const std::string& key : unwritten_) {
    auto it = by_key_.find(key);
    if (it == by_key_.end() || !std::exchange(it->second.is_unwritten, false)) continue;  // dropped again since
    const Kept& kept = it->second;
    pb::KeptAnswer row;
    row.set_key(key);
    row.set_request_hash(kept.request_hash);
    row.set_code(static_cast<uint32_t>(kept.outcome.status.code()));
    row.set_text(kept.outcome.status.message());
    row.set_response(kept.outcome.response);
    row.set_cluster_time_us(kept.at.us);
    row.set_counts_as(kept.counts_as);
    row.set_owner(kept.owner);
    row.set_user(kept.user);
    if (kept.session != nullptr) {
      row.set_session_floor(kept.session->floor);
      row.set_session_began_us(kept.session->began.us);
      row.set_session_used_us(kept.session->used.us);
      row.set_session_used(kept.session->used_serial);
    }
    batch.put(rows::numbered(rows::kKeptAnswer, kept.serial), row.SerializeAsString());
  }
  unwritten_.clear();
  stored_below_ = next_serial_;
  for (const auto& operation : changes_.operations()) batch.erase(operation.key);
  changes_.clear();
  if (!std::exchange(is_dropped_at_unwritten_, false)) return;
  pb::DroppedAnswers row;
  row.set_newest_us(dropped_at_.us);
  row.set_raised_us(raised_at_.us);
  batch.put(std::string(rows::kDroppedAnswers), row.SerializeAsString());
}

Status KeptAnswers::load(const storage::EngineView& view) {
  const auto dropped = view.get(rows::kDroppedAnswers);
  if (!dropped.is_ok()) return dropped.status();
  pb::DroppedAnswers times;
  if (*dropped && !times.ParseFromString(**dropped)) return Status::data_loss("the row of dropped answers in the state is malformed");
  dropped_at_ = {times.newest_us()};
  raised_at_ = {times.raised_us()};
  is_dropped_at_unwritten_ = false;
  Status damage;
  RALLY_RETURN_IF_ERROR(view.scan(rows::kKeptAnswer, rows::end_of(rows::kKeptAnswer), [&](auto key, auto value) {
    pb::KeptAnswer row;
    if (key.size() != rows::kKeptAnswer.size() + 8 || !row.ParseFromArray(value.data(), static_cast<int>(value.size()))) {
      damage = Status::data_loss("a kept answer in the state is malformed");
      return false;
    }
    const Kept kept{rows::number_of(key), row.request_hash(), {known_texts::received_error(static_cast<Code>(row.code()), row.text()), row.response()}, {row.cluster_time_us()}, row.counts_as(), row.owner(), row.user()};
    next_serial_ = std::max({next_serial_, kept.serial + 1, row.session_used() + 1});
    Answers::value_type& answer = *by_key_.emplace(row.key(), kept).first;
    if (const auto place = parse(row.key()); place && row.session_floor() != 0) {
      Session& session = sessions_[place->session];
      if (session.answers.empty() || session.answers.rbegin()->first < place->sequence) {
        session.floor = row.session_floor();
        session.began = {row.session_began_us()};
        session.used = {row.session_used_us()};
        session.used_serial = row.session_used();
      }
      session.answers.emplace(place->sequence, &answer);
      answer.second.session = &session;
      answer.second.sequence = place->sequence;
    } else {
      order_.emplace(kept.serial, &answer);
    }
    count(answer, true);
    return true;
  }));
  for (auto& session : sessions_) {
    by_use_.emplace(session.second.used_serial, &session);
    index_by_user(session);
  }
  stored_below_ = next_serial_;
  return damage;
}

}  // namespace rallypoint::server
