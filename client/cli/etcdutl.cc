#include "client/cli/etcdutl.h"

#include <fmt/format.h>
#include <fmt/ostream.h>
#include <fmt/ranges.h>

#include <memory>

#include "client/cli/command_table.h"
#include "client/cli/options.h"
#include "client/cli/table.h"
#include "storage/backup/backup_hash.h"
#include "storage/fs/posix_file_system.h"

namespace rallypoint::client::cli {
namespace {

Outcome print_hash_of_file(Context& c, const storage::KvHash& found) {
  const Words cells = {std::to_string(found.hash), std::to_string(found.revision),
                       std::to_string(found.compacted)};
  if (c.printer.is_simple())
    fmt::print(c.out, "{}\n", fmt::join(cells, ", "));
  else if (c.printer.is_json())
    fmt::print(c.out, "{{\"hash\":{},\"hashRevision\":{},\"compactRevision\":{}}}\n", cells[0], cells[1],
               cells[2]);
  else if (c.global.write_out == "fields")
    fmt::print(c.out, "\"Hash\" : {}\n\"Hash revision\" : {}\n\"Compact revision\" : {}\n", cells[0],
               cells[1], cells[2]);
  else if (c.global.write_out == "table")
    c.out << framed({{"HASH", "HASH REVISION", "COMPACT REVISION"}, {cells}}, c.printer.width);
  else
    return printed(Status::unimplemented(c.global.write_out + " not supported as output format"));
  return {};
}

Run declare_hash_of_file(CLI::App& app) {
  const auto revision = std::make_shared<int64_t>(0);
  add_number(app, "--rev", *revision, "The highest revision to hash. [the newest]", 0);
  return [revision](Context& c) -> Outcome {
    if (c.arguments.size() != 1)
      return Outcome::bad_arguments("hashkv requires exactly one argument",
                                    "Name the file, e.g.: etcdutl hashkv backup.db");
    storage::PosixFileSystem files;
    const Result<storage::KvHash> found = storage::hash_kv_of_backup(files, c.arguments[0], *revision);
    if (!found.is_ok()) return {kExitError, found.status().message(), {}};
    return print_hash_of_file(c, *found);
  };
}

}  // namespace

const Command* find_etcdutl_command(const std::string& name) {
  static const Command hash = {"hashkv", "<file>", "", "", "", declare_hash_of_file, "Other", Reach::kLocal};
  if (name == hash.name) return &hash;
  return name == "snapshot status" || name == "snapshot restore" || name == "version" ? find_command(name)
                                                                                      : nullptr;
}

Outcome refuse_etcdutl_command(const std::string& name) {
  const std::string error = fmt::format(R"(unknown command "{}" for "etcdutl")", name);
  if (name == "defrag" || name == "migrate" || name == "backup" || name == "hash" ||
      name.ends_with("-bucket"))
    return {
        kExitError, fmt::format("etcdutl {} works on etcd's own files, which Rallypoint does not have", name),
        "A member frees its space and upgrades its files by itself. `etcdctl snapshot save` makes a backup."};
  if (find_command(name) != nullptr) return {kExitError, error, fmt::format("Run `etcdctl {}`.", name)};
  return {kExitError, error, "`etcdutl help` lists the commands."};
}

void print_etcdutl_help(std::ostream& out) {
  out << "Usage: etcdutl <command> [options]\n"
         "This is Rallypoint under the name of etcd's tool for backup files.\n\n"
         "  snapshot restore <file>     Creates a data directory from a backup.\n"
         "  snapshot status <file>      Verifies a backup and describes it.\n"
         "  hashkv <file> [--rev N]     Prints the hash of the keys and their history.\n"
         "  version                     Prints the versions of this program.\n\n"
         "-w simple|json|fields|table selects the output format.\n";
}

}  // namespace rallypoint::client::cli
