#include "client/cli/kv_requests.h"

#include "client/cli/options.h"
#include "client/cli/text.h"
#include "client/kv.h"

namespace rallypoint::client::cli {
namespace {

using etcdserverpb::RangeRequest;

}  // namespace

void add_range_flags(CLI::App& app, bool& prefix, bool& from_key) {
  app.add_flag("--prefix", prefix, "Select all keys that begin with <key>.");
  app.add_flag("--from-key", from_key, "Select <key> and all keys that sort after it.");
}

void add_consistency(CLI::App& app, std::string& consistency) {
  add_text(app, "--consistency", consistency, "l is linearizable. s is serializable: it needs no leader, but may return old data. [l]", "l|s");
}

Result<bool> is_serializable(const std::string& consistency) {
  if (consistency != "l" && consistency != "s") return Status::unimplemented("unknown consistency flag \"" + consistency + "\"; use l or s");
  return consistency == "s";
}

void declare_options(CLI::App& app, GetOptions& o) {
  add_range_flags(app, o.prefix, o.from_key);
  add_number(app, "--rev", o.rev, "Read the keys as they were at this revision.");
  add_number(app, "--limit", o.limit, "Return at most this many keys. 0 means no limit.");
  add_text(app, "--order", o.order, "The sort order.", "ASCEND|DESCEND");
  add_text(app, "--sort-by", o.sort_by, "The field to sort by.", "CREATE|KEY|MODIFY|VALUE|VERSION");
  app.add_flag("--keys-only", o.keys_only, "Print only the keys.");
  app.add_flag("--count-only", o.count_only, "Print only the number of keys.");
  app.add_flag("--print-value-only", o.value_only, "Print only the values. Requires -w simple.");
  add_consistency(app, o.consistency);
  app.add_flag("--stream")->description("Has no effect: the output is the same.");
  add_number(app, "--min-mod-rev", o.min_mod, "Skip keys last changed before this revision.");
  add_number(app, "--max-mod-rev", o.max_mod, "Skip keys last changed after this revision.");
  add_number(app, "--min-create-rev", o.min_create, "Skip keys created before this revision.");
  add_number(app, "--max-create-rev", o.max_create, "Skip keys created after this revision.");
}

void declare_options(CLI::App& app, PutOptions& o) {
  add_lease(app, "--lease", o.lease, "Delete the key when this lease ends.");
  app.add_flag("--prev-kv", o.prev_kv, "Also print the previous value.");
  app.add_flag("--ignore-value", o.ignore_value, "Keep the value and change only the lease.");
  app.add_flag("--ignore-lease", o.ignore_lease, "Keep the lease and change only the value.");
}

void declare_options(CLI::App& app, DelOptions& o) {
  add_range_flags(app, o.prefix, o.from_key);
  app.add_flag("--range", o.range, "Has no effect: range_end always selects a range.");
  app.add_flag("--prev-kv", o.prev_kv, "Also print the deleted keys and values.");
}

Result<KeyRange> key_range(const Words& arguments, bool prefix, bool from_key, const std::string& command) {
  if (prefix && from_key) return Status::invalid_argument("`--prefix` and `--from-key` cannot be set at the same time, choose one");
  if (arguments.empty() || arguments.size() > 2) return Status::invalid_argument(command + " command needs one argument as key and an optional argument as range_end");
  if (arguments.size() == 2 && (prefix || from_key))
    return Status::invalid_argument("too many arguments, only accept one argument when `--prefix` or `--from-key` is set");
  KeyRange range{arguments[0], arguments.size() == 2 ? arguments[1] : ""};
  if (prefix) range.end = prefix_end(range.key);
  if (from_key) range.end.assign(1, '\0');
  if ((prefix || from_key) && range.key.empty()) range.key.assign(1, '\0');
  return range;
}

Result<RangeRequest> get_request(const GetOptions& o, const Words& arguments) {
  auto range = key_range(arguments, o.prefix, o.from_key, "get");
  if (!range.is_ok()) return range.status();
  if (o.keys_only && o.count_only) return Status::invalid_argument("`--keys-only` and `--count-only` cannot be set at the same time, choose one");
  RangeRequest request;
  request.set_key(range->key);
  request.set_range_end(range->end);
  request.set_limit(o.limit);
  request.set_revision(o.rev);
  request.set_keys_only(o.keys_only);
  request.set_count_only(o.count_only);
  request.set_min_mod_revision(o.min_mod);
  request.set_max_mod_revision(o.max_mod);
  request.set_min_create_revision(o.min_create);
  request.set_max_create_revision(o.max_create);
  const Result<bool> serializable = is_serializable(o.consistency);
  if (!serializable.is_ok()) return serializable.status();
  request.set_serializable(serializable.value());

  const std::string order = upper(o.order), by = upper(o.sort_by);
  if (order == "ASCEND") request.set_sort_order(RangeRequest::ASCEND);
  else if (order == "DESCEND") request.set_sort_order(RangeRequest::DESCEND);
  else if (!order.empty()) return Status::unimplemented("bad sort order " + o.order + "; use ASCEND or DESCEND");
  if (by == "CREATE") request.set_sort_target(RangeRequest::CREATE);
  else if (by == "MODIFY") request.set_sort_target(RangeRequest::MOD);
  else if (by == "VALUE") request.set_sort_target(RangeRequest::VALUE);
  else if (by == "VERSION") request.set_sort_target(RangeRequest::VERSION);
  else if (!by.empty() && by != "KEY") return Status::unimplemented("bad sort target " + o.sort_by + "; use CREATE, KEY, MODIFY, VALUE or VERSION");
  // Keys come in that order by themselves.
  if (request.sort_target() == RangeRequest::KEY && request.sort_order() == RangeRequest::ASCEND) request.set_sort_order(RangeRequest::NONE);
  return request;
}

Result<etcdserverpb::PutRequest> put_request(const PutOptions& o, const Words& arguments) {
  if (arguments.empty()) return Status::invalid_argument("put command needs 1 argument and input from stdin or 2 arguments");
  if (o.ignore_value && arguments.size() > 1) return Status::invalid_argument("put command needs only 1 argument when 'ignore-value' is set");
  if (arguments.size() != 2 && !o.ignore_value) return Status::invalid_argument("put command needs 1 argument and input from stdin or 2 arguments");
  etcdserverpb::PutRequest request;
  request.set_key(arguments[0]);
  if (!o.ignore_value) request.set_value(arguments[1]);
  request.set_lease(o.lease);
  request.set_prev_kv(o.prev_kv);
  request.set_ignore_value(o.ignore_value);
  request.set_ignore_lease(o.ignore_lease);
  return request;
}

Result<etcdserverpb::DeleteRangeRequest> del_request(const DelOptions& o, const Words& arguments) {
  auto range = key_range(arguments, o.prefix, o.from_key, "del");
  if (!range.is_ok()) return range.status();
  etcdserverpb::DeleteRangeRequest request;
  request.set_key(range->key);
  request.set_range_end(range->end);
  request.set_prev_kv(o.prev_kv);
  return request;
}

}  // namespace rallypoint::client::cli
