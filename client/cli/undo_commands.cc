// The commands `history` and `revert`: their options and texts. key_history.h, revert_plan.h and
// revert_writer.h do the work.
#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <array>
#include <memory>
#include <string>

#include "client/cli/command.h"
#include "client/cli/key_history.h"
#include "client/cli/kv_requests.h"
#include "client/cli/options.h"
#include "client/cli/progress_line.h"
#include "client/cli/revert_plan.h"
#include "client/cli/revert_writer.h"
#include "client/cli/table.h"
#include "client/cli/terminal.h"
#include "raft/base/base64.h"
#include "raft/base/json_string.h"
#include "raft/base/reason.h"
#include "raft/base/shell_word.h"
#include "raft/base/visible_text.h"

namespace rallypoint::client::cli {
namespace {

constexpr size_t kUndoKeyColumns = 70, kUndoCellColumns = 36;

/// How the command line selects the keys.
struct KeySelection {
  bool prefix = false, from_key = false;
};

Result<KeyRange> selected_range(const Context& c, const KeySelection& selection, const std::string& command) {
  auto range = key_range(c.arguments, selection.prefix, selection.from_key, command);
  if (!range.is_ok()) return range;
  if (range->key.empty()) return Status::invalid_argument("the key is empty; --prefix '' selects all keys");
  if (!range->end.empty() && range->end != std::string_view("\0", 1) && range->end <= range->key)
    return Status::invalid_argument(
        fmt::format("range_end {} must sort after the key {}", go_quoted(range->end), go_quoted(range->key)));
  return range;
}

/// Returns a command line for the same keys of the same cluster.
std::string command_for_same_keys(const Context& c, const KeySelection& selection, std::string_view command,
                                  Words options) {
  if (c.global.endpoints != GlobalOptions().endpoints)
    options.push_back("--endpoints=" + shell_word(fmt::format("{}", fmt::join(c.global.endpoints, ","))));
  Words words;
  if (selection.prefix || selection.from_key)
    words.emplace_back(selection.prefix ? "--prefix" : "--from-key");
  const bool needs_dashes =
      std::ranges::any_of(c.arguments, [](const auto& word) { return word.starts_with('-'); });
  if (needs_dashes) options.emplace_back("--");
  for (const std::string& argument : c.arguments)
    (needs_dashes ? options : words).push_back(shell_word(argument));
  words.insert(words.end(), options.begin(), options.end());
  return fmt::format("rallypoint {} {}", command, fmt::join(words, " "));
}

std::string shown_bytes(const Context& c, std::string_view bytes, size_t width) {
  return c.global.hex ? hex_escaped(bytes) : shown(bytes, width);
}

std::string json_bytes(std::string_view bytes) {
  std::string text = "\"";
  append_base64(text, bytes);
  return text + '"';
}

std::string number_of_keys(size_t count) {
  return fmt::format("{} {}", count, count == 1 ? "key" : "keys");
}

// ---- history ----

struct HistoryOptions {
  KeySelection selection;
  HistoryQuery query;
};

std::string undo_command(const Context& c, const KeySelection& selection, const RevisionSummary& change) {
  if (c.global.compat > Compat::k0_3)
    return command_for_same_keys(c, selection, "revert", {fmt::format("--undo={}", change.revision)});
  Words options = {fmt::format("--rev={}", change.revision - 1)};
  if (change.updated > 0) options.emplace_back("--overwrite");
  if (change.created > 0) options.emplace_back("--delete-newer");
  return command_for_same_keys(c, selection, "revert", std::move(options));
}

void print_history_json(Context& c, const KeySelection& selection, const KeyHistory& history) {
  Words rows;
  for (const RevisionSummary& change : history.revisions)
    rows.push_back(
        fmt::format(R"({{"revision":{},"created":{},"updated":{},"deleted":{},"first_key":{},"undo":{}}})",
                    change.revision, change.created, change.updated, change.deleted,
                    json_bytes(change.first_key), json_quoted(undo_command(c, selection, change))));
  c.out << fmt::format(R"({{"current_revision":{},"compacted":{},"continue_at":{},"revisions":[{}]}})",
                       history.current_revision, history.compacted, history.continue_at, fmt::join(rows, ","))
        << '\n';
}

void print_history_table(Context& c, const HistoryOptions& options, const KeyHistory& history) {
  const bool is_one_key = options.query.range_end.empty();
  Table table{{"REVISION", "CREATED", "UPDATED", "DELETED", is_one_key ? "VALUE" : "FIRST KEY"}, {}};
  for (const RevisionSummary& change : history.revisions)
    table.rows.push_back(
        {std::to_string(change.revision), std::to_string(change.created), std::to_string(change.updated),
         std::to_string(change.deleted),
         shown_bytes(c, is_one_key ? change.value_start : change.first_key, kUndoCellColumns)});
  c.out << (c.global.write_out == "table" ? framed(table, c.printer.width) : columns(table, c.printer.width));
  // The likeliest mistake is the newest of the changes that destroyed the most.
  const RevisionSummary& worst = *std::ranges::max_element(
      history.revisions, {}, [](const RevisionSummary& change) { return change.deleted + change.updated; });
  c.out << fmt::format("\nTo {} revision {}:\n  {}\n",
                       c.global.compat > Compat::k0_3 ? "undo" : "return to the state before", worst.revision,
                       undo_command(c, options.selection, worst));
}

void print_history_end(Context& c, const HistoryOptions& options, const KeyHistory& history) {
  if (history.compacted > 0)
    c.out << fmt::format(
        "The changes up to revision {} are compacted. To undo one, use revert with --from-backup.\n",
        history.compacted);
  if (history.continue_at == 0) return;
  const HistoryQuery& query = options.query;
  Words words = {fmt::format("--rev={}", history.continue_at)};
  if (query.limit != HistoryQuery().limit) words.push_back(fmt::format("--limit={}", query.limit));
  if (query.keys_min > 1) words.push_back(fmt::format("--min-keys={}", query.keys_min));
  if (query.only_deletes) words.emplace_back("--deletes");
  c.out << "For older revisions:\n  " << command_for_same_keys(c, options.selection, "history", words)
        << '\n';
}

Outcome show_history(Context& c, HistoryOptions options) {
  if (c.arguments.empty()) {
    c.arguments.emplace_back();
    options.selection.prefix = !options.selection.from_key;
  }
  const auto range = selected_range(c, options.selection, "history");
  if (!range.is_ok()) return Outcome::bad_arguments(range.status().message());
  options.query.key = range->key;
  options.query.range_end = range->end;
  const auto history = [&] {
    ProgressLine progress(c.err);
    return read_key_history(c.session(), options.query, c.global.command_timeout, progress);
  }();
  if (!history.is_ok()) return c.failed(history.status());
  if (c.printer.is_json()) {
    print_history_json(c, options.selection, *history);
    return {};
  }
  if (!history->revisions.empty())
    print_history_table(c, options, *history);
  else
    c.out << "No change was found."
          << (range->end.empty() ? " --prefix selects all keys that begin like this.\n" : "\n");
  print_history_end(c, options, *history);
  return {};
}

Run declare_key_history(CLI::App& app) {
  const auto options = std::make_shared<HistoryOptions>();
  HistoryQuery& query = options->query;
  add_range_flags(app, options->selection.prefix, options->selection.from_key);
  add_number(app, "--limit", query.limit, "List at most this many revisions. [20]", 1);
  add_number(app, "--rev", query.newest_revision, "List this revision and older ones.", 1);
  add_number(app, "--min-keys", query.keys_min, "List only revisions that changed at least this many keys.",
             1);
  app.add_flag("--deletes", query.only_deletes, "List only revisions that deleted a key.");
  return [options](Context& c) { return show_history(c, *options); };
}

// ---- revert ----

struct RevertOptions {
  KeySelection selection;
  RevertRequest request;
  bool yes = false;
};

struct FateText {
  KeyFate fate;
  std::string_view json_name;
  std::string_view line;  ///< {} is the number of keys.
};
constexpr std::array<FateText, kKeyFates> kFateTexts = {{
    {KeyFate::kRestore, "restore", "Bring back {}:"},
    {KeyFate::kOverwrite, "overwrite", "Overwrite {}:"},
    {KeyFate::kDelete, "delete", "Delete {}:"},
    {KeyFate::kKeepChanged, "skip_changed", "Skip {} with a later value (add --overwrite to replace it):"},
    {KeyFate::kKeepNewer, "skip_newer", "Skip {} that did not exist then (add --delete-newer to delete):"},
    {KeyFate::kKeepLeased, "skip_leased",
     "Skip {} with a live lease, such as a lock (add --leased to include):"},
    {KeyFate::kKeepOrphaned, "skip_orphaned",
     "Skip {} whose lease has ended (add --orphaned to write without a lease):"},
}};

void print_tally(const Context& c, std::ostream& out, std::string_view line, const KeyTally& tally) {
  if (tally.count == 0) return;
  out << fmt::format(fmt::runtime(line), number_of_keys(tally.count)) << '\n';
  for (const std::string& key : tally.examples) out << "  " << shown_bytes(c, key, kUndoKeyColumns) << '\n';
  if (tally.count > tally.examples.size())
    out << fmt::format("  and {} more\n", tally.count - tally.examples.size());
}

void print_plan(const Context& c, std::ostream& out, const RevertRequest& request, const RevertPlan& plan) {
  const std::string source = request.backup.empty() ? "" : " of the backup " + visible(request.backup);
  const bool undoes = request.undone_revision != 0;
  out << fmt::format("Plan to {} revision {}{}. The cluster is at revision {}.\n",
                     undoes ? "undo" : "return to", undoes ? request.undone_revision : plan.wanted_revision,
                     source, plan.seen_revision);
  for (const FateText& text : kFateTexts) print_tally(c, out, text.line, plan.of(text.fate));
  if (plan.equal > 0) out << "Already as wanted: " << number_of_keys(plan.equal) << ".\n";
  if (plan.with_lease > 0) out << number_of_keys(plan.with_lease) << " will end with the original lease.\n";
  if (plan.without_lease > 0)
    out << number_of_keys(plan.without_lease)
        << " will have no lease and never expire. A lock among them blocks until it is deleted.\n";
  out << std::flush;
}

std::string tally_json(std::string_view name, const KeyTally& tally) {
  Words keys;
  for (const std::string& key : tally.examples) keys.push_back(json_bytes(key));
  return fmt::format(R"("{}":{{"count":{},"examples":[{}]}})", name, tally.count, fmt::join(keys, ","));
}

/// `result` is null if the writing has not begun.
void print_revert_json(Context& c, const RevertPlan& plan, const RevertResult* result) {
  Words fates;
  for (const FateText& text : kFateTexts) fates.push_back(tally_json(text.json_name, plan.of(text.fate)));
  c.out << fmt::format(R"({{"revision":{},"current_revision":{},"plan":{{{},"equal":{}}})",
                       plan.wanted_revision, plan.seen_revision, fmt::join(fates, ","), plan.equal);
  if (result != nullptr)
    c.out << fmt::format(R"(,"result":{{"done":{},{},{},{}}})", result->done,
                         tally_json("changed_meanwhile", result->changed_meanwhile),
                         tally_json("lease_ended", result->lease_ended),
                         tally_json("too_large", result->too_large));
  c.out << "}\n";
}

void print_revert_result(Context& c, const RevertPlan& plan, const RevertResult& result) {
  print_tally(c, c.out, "Skipped {} that another client changed meanwhile:", result.changed_meanwhile);
  print_tally(c, c.out, "Skipped {} whose lease ended meanwhile:", result.lease_ended);
  print_tally(c, c.out, "Skipped {} too large for the members' --max-request-bytes:", result.too_large);
  c.out << fmt::format("Reverted {} of {}.\n", result.done, number_of_keys(plan.writes.size()));
}

Outcome planning_failed(const Context& c, const RevertRequest& request, const Status& status) {
  Outcome outcome = c.failed(status);
  if (status.reason() == Reason::kCompacted) {
    outcome.error =
        fmt::format("revision {} is compacted, so the cluster no longer has its keys", request.revision);
    outcome.hint = "Use --from-backup=FILE, or choose a revision that `rallypoint history` lists.";
  }
  return outcome;
}

Outcome writing_outcome(const Context& c, const RevertRequest& request, const RevertResult& result) {
  if (result.status.is_ok()) {
    const size_t skipped = result.changed_meanwhile.count + result.lease_ended.count + result.too_large.count;
    if (skipped == 0) return {};
    return {kExitError, number_of_keys(skipped) + " of the plan could not be reverted",
            result.too_large.count > 0
                ? "Start the members with a larger --max-request-bytes, and run the command again."
                : "Run the command again with --dry-run to see how they differ now."};
  }
  Outcome outcome = c.failed(result.status, "the revert is incomplete");
  if (!outcome.hint.empty()) outcome.hint += '\n';
  // The usual remedy for a lack of space is a compaction, which would discard the very keys that are wanted.
  if (result.status.code() == Code::kResourceExhausted && request.backup.empty() &&
      result.status.reason() != Reason::kTooManyRequests)
    outcome.hint.insert(
        0, fmt::format("Do not compact yet: that discards revision {}. Run `rallypoint snapshot save FILE` "
                       "first, and add --from-backup=FILE to this command after the compaction.\n",
                       request.revision));
  outcome.hint += "Run the command again to revert the remaining keys.";
  return outcome;
}

Outcome confirm_revert(Context& c, const RevertOptions& options, const RevertPlan& plan) {
  if (options.yes) return {};
  if (!is_terminal(c.in) || options.request.backup == "-")
    return {kExitError, "nothing was changed, because there is no terminal to ask on",
            "Add --yes to apply the plan."};
  if (c.printer.is_json()) print_plan(c, c.err, options.request, plan);
  if (ask_yes_or_no("Change " + number_of_keys(plan.writes.size()) + "?", c.in, c.err)) return {};
  return {kExitInterrupted, {}, "Nothing was changed."};
}

void print_nothing_to_revert(Context& c, const RevertRequest& request, const RevertPlan& plan) {
  c.out << "Nothing to change.\n";
  if (std::ranges::any_of(plan.fates, [](const KeyTally& tally) { return tally.count > 0; })) return;
  if (plan.equal == 0 && request.undone_revision != 0)
    c.out << fmt::format("Revision {} changed none of these keys. See `rallypoint history`.\n",
                         request.undone_revision);
  if (plan.equal == 0 && request.range_end.empty())
    c.out << "--prefix selects all keys that begin like this.\n";
  if (request.revision > 1 && request.undone_revision == 0)
    c.out << fmt::format("Revision {0} includes its own change. To undo that change, use --undo={0}.\n",
                         request.revision);
}

Outcome carry_out_revert(Context& c, const RevertOptions& options, const RevertPlan& plan) {
  const bool is_json = c.printer.is_json();
  if (!is_json) print_plan(c, c.out, options.request, plan);
  const bool has_work = !plan.writes.empty() && !options.request.dry_run;
  if (Outcome confirmed = has_work ? confirm_revert(c, options, plan) : Outcome{};
      !has_work || confirmed.code != kExitOk) {
    if (is_json)
      print_revert_json(c, plan, nullptr);
    else if (plan.writes.empty())
      print_nothing_to_revert(c, options.request, plan);
    else if (options.request.dry_run)
      c.out << "This is a dry run, so nothing was changed.\n";
    return confirmed;
  }
  const RevertResult result = [&] {
    ProgressLine progress(c.err);
    return apply_revert(c.session(), plan, progress);
  }();
  if (is_json)
    print_revert_json(c, plan, &result);
  else
    print_revert_result(c, plan, result);
  return writing_outcome(c, options.request, result);
}

Outcome revert_keys(Context& c, RevertOptions options) {
  RevertRequest& request = options.request;
  const auto range = selected_range(c, options.selection, "revert");
  if (!range.is_ok()) return Outcome::bad_arguments(range.status().message());
  if (request.undone_revision != 0) {
    if (request.revision != 0)
      return Outcome::bad_arguments("revert takes either --undo or --rev",
                                    "--undo takes back one revision, and --rev all that follow one.");
    request.revision = request.undone_revision - 1;
  }
  if (request.revision == 0 && request.backup.empty())
    return Outcome::bad_arguments(
        "revert needs --undo, --rev or --from-backup",
        "This lists the revisions: " + command_for_same_keys(c, options.selection, "history", {}));
  request.key = range->key;
  request.range_end = range->end;
  request.temporary_folders = {"/tmp", ".", "/dev/shm"};  // A container may have only the last.
  if (const std::string named = c.variable("TMPDIR"); !named.empty())
    request.temporary_folders.insert(request.temporary_folders.begin(), named);
  const auto plan = [&] {
    ProgressLine progress(c.err);
    return plan_revert(c.session(), request, progress);
  }();
  return plan.is_ok() ? carry_out_revert(c, options, *plan) : planning_failed(c, request, plan.status());
}

Run declare_revert(CLI::App& app) {
  const auto options = std::make_shared<RevertOptions>();
  RevertRequest& request = options->request;
  add_range_flags(app, options->selection.prefix, options->selection.from_key);
  add_number(app, "--undo", request.undone_revision, "Take back only what this revision changed.", 2);
  add_number(app, "--rev", request.revision, "Return all selected keys to this revision.", 1);
  add_text(app, "--from-backup", request.backup,
           "Take the keys from this backup, by default from its last revision. The name - means the standard "
           "input.",
           "FILE");
  app.add_flag("--overwrite", request.overwrite, "Also replace values that have changed since then.");
  app.add_flag("--delete-newer", request.delete_newer, "Also delete keys that did not exist then.");
  app.add_flag("--leased", request.leased,
               "Also change keys that have a lease, or had one that is still alive. They may be locks.");
  app.add_flag("--orphaned", request.orphaned,
               "Also write keys whose lease has ended. They will never expire.");
  app.add_flag("--dry-run", request.dry_run, "Only show the plan.");
  app.add_flag("--yes", options->yes, "Do not ask.");
  return [options](Context& c) { return revert_keys(c, *options); };
}

}  // namespace

std::vector<Command> undo_commands() {
  return {
      {"history", "[key] [range_end]", "Lists the recent revisions that changed keys.",
       "Each line counts the selected keys that one revision created, updated and deleted. The newest is "
       "first. Without a key, all keys are selected. It also prints the revert command that undoes the "
       "largest change.",
       "rallypoint history\n"
       "rallypoint history config/port\n"
       "rallypoint history --prefix jobs/ --deletes --min-keys=100",
       declare_key_history},
      {"revert", "<key> [range_end]", "Undoes a change, or returns keys to an old state.",
       "It shows what it will change and asks. By default, --undo skips keys whose value has changed again, "
       "--rev "
       "and --from-backup only bring back missing keys, and all skip keys with a lease. It uses ordinary "
       "writes, and skips a key that another client changes meanwhile. After an interruption, run it again.",
       "rallypoint revert --prefix '' --undo=1200\n"
       "rallypoint revert config/port --rev=40 --overwrite\n"
       "rallypoint revert --prefix jobs/ --from-backup=backup.db.gz --dry-run",
       declare_revert}};
}

}  // namespace rallypoint::client::cli
