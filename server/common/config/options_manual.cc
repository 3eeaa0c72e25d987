// The texts around the options in --help, and the text of --help-markdown.
#include <map>
#include <string>

#include "server/common/config/options_table.h"

namespace rallypoint::server {
namespace {

constexpr std::string_view kManualIntro = R"(# Server options

The options have etcd's names. Write `--name value` or `--name=value`, and separate the items of a list with commas.
Each option is also an environment variable: `--data-dir` is `RALLYPOINT_DATA_DIR` or `ETCD_DATA_DIR`. A member does not
start if two sources give an option different values. With `RALLYPOINT_EXIT_WITH_PARENT=1`, the member ends when its parent process does.
`RALLYPOINT_ROOT_PASSWORD` or `ETCD_ROOT_PASSWORD` founds a cluster with authentication.
A SIZE is written like `8GiB`, `512Mi`, `1.5GB` or `4096`, and a TIME like `100ms`, `10m` or `1d12h`.
)";

std::string table_cell(std::string_view text) {
  std::string cell = " ";
  for (const char c : text) cell += c == '|' ? std::string("\\|") : std::string(1, c);
  return cell + " |";
}

std::string supported_option_tables() {
  std::string text;
  std::string_view group;
  for (const OptionRow& row : option_table()) {
    if (row.group.empty()) continue;
    if (row.group != group)
      text += "\n## " + std::string(row.group) + "\n\n| option | default | meaning |\n|---|---|---|\n";
    group = row.group;
    text += "|" + table_cell("`--" + std::string(row.name) + (row.is_flag ? "" : " ") +
                             std::string(row.value_name) + "`");
    text += table_cell(row.preset.text) + table_cell(row.help) + "\n";
  }
  return text;
}

/// Lists the options that --help does not show. Those with the same note share a row.
std::string hidden_option_table(OptionRow::Kind kind, const std::string& heading) {
  std::map<std::string_view, std::string> names_by_note;
  for (const OptionRow& row : option_table()) {
    if (row.kind != kind || !row.group.empty()) continue;
    std::string& names = names_by_note[row.help];
    names += (names.empty() ? "`--" : ", `--") + std::string(row.name) + "`";
  }
  std::string text = "\n## " + heading + "\n\n| options | note |\n|---|---|\n";
  for (const auto& [note, names] : names_by_note) text += "|" + table_cell(names) + table_cell(note) + "\n";
  return text;
}

}  // namespace

std::string options_manual() {
  return std::string(kManualIntro) + supported_option_tables() +
         hidden_option_table(OptionRow::Kind::kTaken, "Older names") +
         hidden_option_table(OptionRow::Kind::kRefused, "Options of etcd that stop the start") +
         hidden_option_table(OptionRow::Kind::kIgnored, "Options of etcd that are ignored with a warning") +
         "\nAll other `--experimental-*` options are ignored too, unless they resemble one of the options "
         "above.\n";
}

std::string help_intro() {
  const Options defaults;
  return "rallypoint: a replicated store with etcd's v3 and v2 APIs, and a rendezvous for torchrun.\n"
         "Without a command it starts a server, which is one member of a cluster. By default it serves\n" +
         defaults.listen_client_urls[0].host_port() + " and keeps its data in " +
         default_data_dir(defaults.name) +
         ".\n"
         "With a command, such as `rallypoint status`, it is a client. `rallypoint help` lists the "
         "commands.\n"
         "Each option is also an environment variable: --data-dir is RALLYPOINT_DATA_DIR or ETCD_DATA_DIR.\n"
         "A SIZE is written like 8GiB, 512Mi, 1.5GB or 4096, and a TIME like 100ms, 10m or 1d12h.\n"
         "RALLYPOINT_ROOT_PASSWORD or ETCD_ROOT_PASSWORD enables authentication in a new cluster.\n"
         "RALLYPOINT_EXIT_WITH_PARENT=1 stops the server when the process that started it ends.";
}

std::string_view help_examples() {
  return R"(Examples:
  One member:
    rallypoint --data-dir /tmp/one &
    curl http://127.0.0.1:2379/v2/keys/greeting -XPUT -d value=hello
    curl http://127.0.0.1:2379/

  Three members on this machine (each in its own terminal, N = 1, 2, 3):
    rallypoint --name nN --data-dir /tmp/nN \
      --listen-client-urls http://127.0.0.1:N2379 --listen-peer-urls http://127.0.0.1:N2380 \
      --initial-cluster n1=http://127.0.0.1:12380,n2=http://127.0.0.1:22380,n3=http://127.0.0.1:32380

  On three machines, use their own addresses, such as http://10.0.0.1:2379.

  Create certificates for TLS, and print the options that use them:
    rallypoint certs create --member n1=10.0.0.1 --member n2=10.0.0.2 --member n3=10.0.0.3

  Restore a snapshot on one member, or on each of --initial-cluster. Then start with the same options:
    rallypoint snapshot restore FILE --data-dir /tmp/new --initial-advertise-peer-urls http://10.0.0.1:2380

  Use it with torchrun:
    torchrun --nnodes=2 --nproc_per_node=1 --rdzv_backend=etcd-v2 \
      --rdzv_endpoint=127.0.0.1:12379 --rdzv_id=job1 train.py

  Let PyTorch's EtcdServer start it:
    TORCHELASTIC_ETCD_BINARY_PATH=$(which rallypoint) python3 ...
)";
}

}  // namespace rallypoint::server
