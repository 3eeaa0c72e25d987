#include "server/common/config/image_defaults.h"

#include <unistd.h>

#include <cerrno>
#include <format>

#include "raft/base/option_text.h"
#include "server/common/config/file_options.h"
#include "server/common/config/image_volumes.h"

namespace rallypoint::server {
namespace {

constexpr const char* kBitnamisConfigFile = "/opt/bitnami/etcd/conf/etcd.yaml";
/// These two variables are no options, but Options::given keeps them under their own names.
constexpr const char* kAllowsOpenCluster = "ALLOW_NONE_AUTHENTICATION";
/// The chart judges its values itself, and sets this to a sentence that names them.
constexpr const char* kRefusalOfChart = "RALLYPOINT_FOUNDING_REFUSAL";

/// ETCD_CFG_X is the key x of Bitnami's configuration file, and ETCD_CFG_CLIENT_X that of its TLS section.
std::string without_bitnamis_prefix(const std::string& entry) {
  constexpr std::string_view kAny = "ETCD_CFG_", kClient = "ETCD_CFG_CLIENT_";
  if (!entry.starts_with(kAny)) return entry;
  const bool is_in_section = entry.starts_with(kClient) && !entry.starts_with("ETCD_CFG_CLIENT_CERT_AUTH=");
  return "ETCD_" + entry.substr(is_in_section ? kClient.size() : kAny.size());
}

/// A file that can't be read must stop the start, because it may ask for TLS.
bool may_have_bitnamis_config_file() {
  return ::access(kBitnamisConfigFile, F_OK) == 0 || errno == EACCES;
}

}  // namespace

std::string value_of_variable(const std::vector<std::string>& environment, std::string_view name) {
  for (const std::string& entry : environment)
    if (entry.starts_with(name) && entry[name.size()] == '=') return entry.substr(name.size() + 1);
  return {};
}

bool runs_in_image(const std::vector<std::string>& environment) {
  return option_text::parse_bool(value_of_variable(environment, kImageVariable)).value_or(false);
}

void add_image_defaults(OptionValues& values, OptionError& dropped) {
  const bool has_certificate =
      values.contains("cert-file") || asks_for_security("auto-tls", text_value(values, "auto-tls"));
  const bool advertises_tls =
      option_text::to_lower(text_value(values, "advertise-client-urls")).find("https:") != std::string::npos;
  if (advertises_tls && !has_certificate && !values.contains("listen-client-urls"))
    dropped.set(
        "--advertise-client-urls: https needs --cert-file and --key-file. If a proxy ends TLS, set "
        "--listen-client-urls");
  if (!values.contains("listen-client-urls")) {
    values["listen-client-urls"] = has_certificate ? "https://0.0.0.0:2379" : "http://0.0.0.0:2379";
    values[kAllowsOpenCluster] = "no";
  }
  if (text_value(values, "auto-compaction-mode") != "revision")
    values.emplace("auto-compaction-retention", "1h");
}

Status check_may_found_cluster(const Options& options) {
  if (std::string refusal = text_value(options.given, kRefusalOfChart); !refusal.empty())
    return Status::failed_precondition(std::move(refusal));
  const std::string allowed = text_value(options.given, kAllowsOpenCluster);
  if (allowed.empty() || option_text::parse_bool(allowed).value_or(false)) return Status::ok();
  if (options.requires_authentication() || !options.client_tls.settings.ca_file.empty()) return Status::ok();
  return Status::failed_precondition(
      "everybody who reaches a new cluster could read and change its data, so set a password in "
      "RALLYPOINT_ROOT_PASSWORD, or set ALLOW_NONE_AUTHENTICATION=yes for an open cluster");
}

ImageOptions::ImageOptions(const std::vector<std::string>& environment, const OptionValues& flags,
                           bool has_image_defaults)
    : is_in_image_(runs_in_image(environment)),
      refusal_of_chart_(value_of_variable(environment, kRefusalOfChart)) {
  for (const std::string& entry : environment) {
    if (entry.starts_with(std::string(kImageVariable) + "=")) continue;
    if (entry.starts_with(std::string(kRefusalOfChart) + "=")) continue;
    const std::string known = is_in_image_ ? without_bitnamis_prefix(entry) : entry;
    has_bitnamis_settings_ = has_bitnamis_settings_ || known != entry;
    // It comes first, so that an empty variable of the other form does not hide it.
    environment_.insert(known == entry ? environment_.end() : environment_.begin(), known);
  }
  if (!is_in_image_) return;

  const auto value = [&](const std::string& name) { return value_of_variable(environment, name); };
  if (option_text::parse_bool(value("ETCD_START_FROM_SNAPSHOT")).value_or(false)) {
    const std::string folder = value("ETCD_INIT_SNAPSHOTS_DIR");
    add_unless_set("ETCD_RESTORE_FROM",
                   (folder.empty() ? "/init-snapshot" : folder) + "/" + value("ETCD_INIT_SNAPSHOT_FILENAME"));
    std::erase_if(environment_, [](const std::string& entry) {
      return entry.starts_with("ETCD_START_FROM_SNAPSHOT=") || entry.starts_with("ETCD_INIT_SNAPSHOT");
    });
  }
  if ((has_image_defaults || flags.empty()) && !flags.contains("config-file") &&
      may_have_bitnamis_config_file())
    add_unless_set("ETCD_CONFIG_FILE", kBitnamisConfigFile);
  uses_bitnamis_file_ = value_of_variable(environment_, "ETCD_CONFIG_FILE") == kBitnamisConfigFile;
  if (!uses_bitnamis_file_) return;
  // These say with which members and data the cluster begins. Bitnami's scripts read theirs beside the file.
  for (const auto& [option, variable] : {std::pair("initial-cluster", "INITIAL_CLUSTER"),
                                         {"restore-from", "RESTORE_FROM"},
                                         {"import-etcd-data", "IMPORT_ETCD_DATA"}})
    for (const std::string prefix : {"ETCD_", "RALLYPOINT_"}) {
      const std::string text = value_of_variable(environment_, prefix + variable);
      if (!text.empty()) beside_file_[option] = text;
      std::erase(environment_, std::format("{}{}={}", prefix, variable, text));
    }
}

void ImageOptions::add_unless_set(const std::string& name, const std::string& value) {
  if (!value_of_variable(environment_, name).empty()) return;
  std::erase(environment_, name + "=");
  environment_.push_back(name + "=" + value);
}

void ImageOptions::complete(OptionValues& values, OptionFindings& findings) const {
  if (!refusal_of_chart_.empty()) values[kRefusalOfChart] = refusal_of_chart_;
  if (const std::string allowed = value_of_variable(environment_, kAllowsOpenCluster);
      !option_text::trim(allowed).empty() && (is_in_image_ || values.contains(kAllowsOpenCluster)))
    values[kAllowsOpenCluster] = allowed;
  if (!is_in_image_) return;
  for (const auto& [option, text] : beside_file_)
    if (!is_same_value(option, values.emplace(option, text).first->second, text))
      findings.refused.set(
          std::format("{} has two values, in a variable and in {} or a flag; remove one of them", option,
                      kBitnamisConfigFile));
  const std::string given = values.contains("data-dir") ? values["data-dir"] : "";
  const std::string name = values.contains("name") ? values["name"] : Options().name;
  const bool is_from_variable = given == value_of_variable(environment_, "ETCD_DATA_DIR");
  if (const auto chosen = choose_data_dir_in_image(given, name, is_from_variable))
    values["data-dir"] = *chosen;
}

void ImageOptions::check(const Options& options, OptionFindings& findings) const {
  if (!is_in_image_) return;
  if (text_value(options.given, "config-file").empty() && may_have_bitnamis_config_file())
    findings.warnings.push_back(
        std::string(kBitnamisConfigFile) +
        " is not read, because the container has arguments; remove them, or give --config-file");
  // Earlier releases have ignored these settings, so they may have kept the data under another name.
  if ((!uses_bitnamis_file_ && !has_bitnamis_settings_) || has_member_data(options.data_dir)) return;
  if (const auto own = find_data_in_own_volume())
    findings.dropped.set(
        *own +
        " holds data of Rallypoint, but etcd.yaml or the variables ETCD_CFG_* would begin a new store in " +
        options.data_dir + "; remove them, or set data-dir in them to the first directory");
}

}  // namespace rallypoint::server
