// RunPlannedSaves: planned saves, and the moves that follow them. It does not end a round itself, but
// returns a RoundBreak to its caller. run_saves.cc has the protocol.
//
// It alone writes these fields of v1::Run: save, save_cause, save_failure and leaving_node.
//
// Pure; owned by Run, which also owns all arguments of the constructor.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

#include "rendezvous/run/newest_round.h"
#include "rendezvous/run/roster.h"
#include "rendezvous/run/run_context.h"
#include "rendezvous/run/run_newcomers.h"

namespace rallypoint::rendezvous {

class RunPlannedSaves {
 public:
  RunPlannedSaves(v1::Run& row, Roster& roster, RunContext& context, const NewestRound& round,
                  const RunNewcomers& newcomers)
      : row_(row), roster_(roster), context_(context), round_(round), newcomers_(newcomers) {}

  /// True while the nodes agree on a save, or save.
  [[nodiscard]] bool is_saving() const;
  /// True if a node of the newest round was told to stop.
  [[nodiscard]] bool has_notice() const;
  /// The node was told to stop. A save begins if the request asks for one, and all nodes can save.
  AfterEvent take_notice(NodeRecord& record, const v1::NoticeRequest& request);
  /// Begins a save, unless one is in progress. Fails unless all workers of a running round can be asked.
  Result<AfterEvent> request_save(const v1::SaveRequest& request);
  /// The node's workers would follow a request to save. Fails if the round is over for that node.
  Result<AfterEvent> note_ability(const v1::CanSaveRequest& request);
  /// Takes a node's offer or refusal. Fails if the round is over for that node.
  Result<AfterEvent> take_offer(const v1::AgreeRequest& request);
  /// Takes a node's confirmation. After the last one it returns true, and complete_save() must follow. Fails
  /// if the round is over for that node.
  Result<bool> take_confirmation(const v1::ConfirmRequest& request);
  /// Ends a save that all nodes have confirmed. Returns the end of the round if one follows. Begins another
  /// save if a move is wanted that cannot rely on this one.
  [[nodiscard]] std::optional<RoundBreak> complete_save();
  /// Calls a late save off, and begins the save for a drain or a resize.
  /// Returns the end of the round if a drain cannot wait for a save.
  [[nodiscard]] std::optional<RoundBreak> settle_save();
  /// Calls a save off, because the state of the run changes to `to`.
  void leave_state(v1::RunState to);
  /// The end of the round for the move that is wanted. `outcome` says what became of the save.
  [[nodiscard]] RoundBreak move_break(const std::string& outcome) const;
  /// While some nodes stop their workers on purpose, the workers of the others fail or wait. If that may be
  /// so, it returns an end of the round without blame.
  [[nodiscard]] std::optional<RoundBreak> excuse_failure(const std::string& reason) const;
  /// Waits until the save is agreed on or called off.
  [[nodiscard]] Answer ask_agree(const v1::AgreeRequest& request) const;
  /// Waits until all nodes have saved, or the save is called off.
  [[nodiscard]] Answer ask_confirm(const v1::ConfirmRequest& request) const;
  /// For a downgrade to cluster version 7 or lower. True if the run changed.
  bool drop_assumed_saves();
  /// For a downgrade to cluster version 5 or lower. True if the run or a node changed.
  bool drop_saves();

 private:
  [[nodiscard]] Status check_can_save() const;
  [[nodiscard]] Status check_saver(const std::string& node, uint64_t round) const;
  [[nodiscard]] bool is_in_phase(uint32_t save, v1::SaveState::Phase phase) const;
  void begin_save(const std::string& cause);
  void end_save(v1::SaveState::Phase phase, const std::string& failure);
  void end_checkpoint(const std::string& cause);
  void call_off_save(const std::string& failure);
  [[nodiscard]] std::string late_savers_text() const;
  [[nodiscard]] std::string notice_cause() const;
  [[nodiscard]] std::string move_cause() const;

  v1::Run& row_;
  Roster& roster_;
  RunContext& context_;
  const NewestRound& round_;
  const RunNewcomers& newcomers_;
};

}  // namespace rallypoint::rendezvous
