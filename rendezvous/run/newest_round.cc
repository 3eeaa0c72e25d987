#include "rendezvous/run/newest_round.h"

#include <algorithm>
#include <utility>

#include "rendezvous/counted_bytes.h"
#include "rendezvous/row_hash.h"
#include "rendezvous/run/run_context.h"

namespace rallypoint::rendezvous {

std::optional<SeatInRound> NewestRound::find_seat(std::string_view node, uint64_t round) const {
  const NodeRecord* record = roster_.find(node);
  if (record == nullptr || round_ == nullptr || round_->number() != round ||
      record->row.last_round() != round ||
      record->row.last_rank() >= static_cast<uint32_t>(round_->seats_size()))
    return std::nullopt;
  return SeatInRound{*round_, round_->seats(static_cast<int>(record->row.last_rank()))};
}

bool NewestRound::had_seat(std::string_view node, uint64_t incarnation, uint64_t round) const {
  const std::optional<SeatInRound> place = find_seat(node, round);
  return place && place->seat.node().incarnation() == incarnation;
}

bool NewestRound::has_finished(std::string_view node) const {
  const NodeRecord* record = roster_.find(node);
  // Any other way to give up a seat breaks the round. The node is not DONE any more if its agent was started
  // again.
  return record != nullptr && row_.state() == v1::RUNNING && record->row.last_round() == row_.last_round() &&
         record->row.state() != v1::SEATED;
}

v1::Round NewestRound::brief_round() const {
  v1::Round round;
  round.set_number(round_->number());
  round.set_attempt(round_->attempt());
  round.set_world_size(round_->world_size());
  round.set_began_us(round_->began_us());
  round.set_nodes(round_->nodes());
  *round.mutable_rank_zero() = round_->rank_zero();
  return round;
}

const std::string& NewestRound::encoded(bool with_seats) const {
  if (!with_seats) return encoded_brief_;
  if (encoded_full_.empty()) {
    v1::JoinResponse full;
    *full.mutable_round() = *round_;
    encoded_full_ = full.SerializeAsString();
  }
  return encoded_full_;
}

void NewestRound::encode() {
  bytes_ = counted_bytes(*round_);
  v1::JoinResponse brief;
  *brief.mutable_round() = brief_round();
  encoded_brief_ = brief.SerializeAsString();
  encoded_full_.clear();
}

void NewestRound::replace(std::shared_ptr<const v1::Round> round) {
  round_ = std::move(round);
  changed_ = true;
  encode();
}

std::string NewestRound::row_key(std::string_view run) {
  return "ro" + std::string(run);
}

void NewestRound::load(v1::Round round, ClusterVersion version) {
  hash_ = row_hash(row_key(row_.id()), round.SerializeAsString(), version);
  round_ = std::make_shared<const v1::Round>(std::move(round));
  encode();
}

bool NewestRound::drop_unknown_fields() {
  const auto has_unknown_node = [](const v1::Seat& seat) { return has_unknown_fields(seat.node()); };
  if (round_ == nullptr || std::ranges::none_of(round_->seats(), has_unknown_node)) return false;
  const auto round = std::make_shared<v1::Round>(*round_);
  round->DiscardUnknownFields();
  replace(round);
  return true;
}

void NewestRound::collect(storage::WriteBatch& batch, uint64_t& digest, ClusterVersion version) {
  if (std::exchange(changed_, false))
    put_hashed_row(row_key(row_.id()), *round_, version, hash_, batch, digest);
}

}  // namespace rallypoint::rendezvous
