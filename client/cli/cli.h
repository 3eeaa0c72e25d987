// The client's side of the binary: `rallypoint get`, `rallypoint job show`, ... Without such a word the
// binary is a server. Options, output and exit codes are etcdctl's wherever etcdctl has the command; the rest
// is job and top.
#pragma once

#include <istream>
#include <ostream>
#include <string>
#include <string_view>
#include <vector>

#include "storage/backup/backup.h"

namespace rallypoint::client::cli {

/// What the commands need from the server in the same binary.
struct ProgramInfo {
  std::string version;
  std::string etcd_version;
  std::vector<std::string> server_options;  ///< Names without dashes.
  std::string commit;
  std::string openssl_version;
  std::string rocksdb_version;
  storage::BackupCheck check_backup = nullptr;  ///< Without it, no backup counts as verified.
  std::string name = "rallypoint";              ///< or etcdctl or etcdutl
  /// Turns the JSON of `job report` into a page of the console. Without it, only the JSON is saved.
  std::string (*report_page)(std::string_view json) = nullptr;
};

/// True if the first argument after the global options is a word, not an option of the server.
bool is_command(const std::vector<std::string>& arguments);

/// True if a known command follows options of any name, as in `--prefix get key`.
bool contains_command(const std::vector<std::string>& arguments);

/// Returns the arguments without the options that all commands have, such as --endpoints, and without their
/// values.
std::vector<std::string> without_global_options(const std::vector<std::string>& arguments);

/// Runs a command and returns its exit code. The entries of `environment` have the form NAME=value.
int run(const std::vector<std::string>& arguments, const std::vector<std::string>& environment,
        std::istream& in, std::ostream& out, std::ostream& err, const ProgramInfo& program = {});
/// Runs a command with the environment and the standard streams of the process.
int run(const std::vector<std::string>& arguments, const ProgramInfo& program);

}  // namespace rallypoint::client::cli
