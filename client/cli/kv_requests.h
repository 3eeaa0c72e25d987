// get, put and del as they are typed, for the commands of that name and for the lines of a transaction.
#pragma once

#include <CLI/CLI.hpp>
#include <string>

#include "client/cli/text.h"
#include "raft/base/status.h"
#include "storage/etcd_api/kv.pb.h"

namespace rallypoint::client::cli {

struct GetOptions {
  bool prefix = false, from_key = false, keys_only = false, count_only = false, value_only = false;
  int64_t limit = 0, rev = 0, min_mod = 0, max_mod = 0, min_create = 0, max_create = 0;
  std::string consistency = "l", order, sort_by;
};
struct PutOptions {
  bool prev_kv = false, ignore_value = false, ignore_lease = false;
  int64_t lease = 0;
};
struct DelOptions {
  bool prefix = false, from_key = false, range = false, prev_kv = false;
};

void add_range_flags(CLI::App& app, bool& prefix, bool& from_key);
void add_consistency(CLI::App& app, std::string& consistency);
/// Whether the option --consistency allows old data. Unimplemented if it is neither l nor s.
Result<bool> is_serializable(const std::string& consistency);
void declare_options(CLI::App& app, GetOptions& options);
void declare_options(CLI::App& app, PutOptions& options);
void declare_options(CLI::App& app, DelOptions& options);

// InvalidArgument: what is missing or contradictory. Unimplemented: a value that is none of the known ones.
Result<etcdserverpb::RangeRequest> get_request(const GetOptions& options, const Words& arguments);
Result<etcdserverpb::PutRequest> put_request(const PutOptions& options, const Words& arguments);
Result<etcdserverpb::DeleteRangeRequest> del_request(const DelOptions& options, const Words& arguments);

/// key and range_end of [key, arguments[1]), of a prefix, or of all from a key on.
struct KeyRange {
  std::string key, end;
};
Result<KeyRange> key_range(const Words& arguments, bool prefix, bool from_key, const std::string& command);

}  // namespace rallypoint::client::cli
