// NewestRound: the newest round of a run, whether it runs or has ended. It keeps the row v1::Round, and
// encodes it once for the answers to all agents.
//
// It writes no field of v1::Run.
//
// Pure; owned by Run, which also owns all arguments of the constructor.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

#include "rendezvous/part.h"
#include "rendezvous/rendezvous.pb.h"
#include "rendezvous/run/roster.h"

namespace rallypoint::rendezvous {

/// The place of a node in a round. It is valid until the next round begins.
struct SeatInRound {
  const v1::Round& round;
  const v1::Seat& seat;
};

class NewestRound {
 public:
  NewestRound(const v1::Run& row, const Roster& roster) : row_(row), roster_(roster) {}

  /// False before the first round. The round is null then.
  [[nodiscard]] bool exists() const { return round_ != nullptr; }
  [[nodiscard]] const v1::Round* get() const { return round_.get(); }
  const v1::Round* operator->() const { return round_.get(); }
  [[nodiscard]] const std::shared_ptr<const v1::Round>& shared() const { return round_; }
  /// Nothing unless `round` is the newest one and the node had a seat in it.
  [[nodiscard]] std::optional<SeatInRound> find_seat(std::string_view node, uint64_t round) const;
  /// True if `round` is the newest one, and this agent had a seat in it. It may have been lost since.
  [[nodiscard]] bool had_seat(std::string_view node, uint64_t incarnation, uint64_t round) const;
  /// True if the workers of the node have ended well in the running round.
  [[nodiscard]] bool has_finished(std::string_view node) const;
  /// The number of such nodes. Requires a running round.
  [[nodiscard]] uint32_t nodes_finished() const { return round_->nodes() - roster_.counts().seated; }
  /// The round without its seats and decisions. Requires exists().
  [[nodiscard]] v1::Round brief_round() const;
  /// A JoinResponse with the round alone: the whole round, or the brief one. Requires exists().
  [[nodiscard]] const std::string& encoded(bool with_seats) const;

  /// Makes this the newest round. The next collect() writes it.
  void replace(std::shared_ptr<const v1::Round> round);

  static std::string row_key(std::string_view run);
  void load(v1::Round round, ClusterVersion version);
  /// Removes the unknown fields of the seats' nodes. True if there were any.
  bool drop_unknown_fields();
  /// Adds the row to the batch and the digest if it has changed.
  void collect(storage::WriteBatch& batch, uint64_t& digest, ClusterVersion version);
  /// Of the row as it was last written.
  [[nodiscard]] uint64_t hash() const { return hash_; }
  /// See rendezvous/counted_bytes.h.
  [[nodiscard]] uint64_t bytes() const { return bytes_; }

 private:
  void encode();

  const v1::Run& row_;
  const Roster& roster_;
  std::shared_ptr<const v1::Round> round_;
  std::string encoded_brief_;
  mutable std::string encoded_full_;  ///< empty until a caller needs it
  uint64_t bytes_ = 0;
  uint64_t hash_ = 0;
  bool changed_ = false;  ///< since the row was last written
};

}  // namespace rallypoint::rendezvous
