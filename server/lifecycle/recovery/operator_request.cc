#include "server/lifecycle/recovery/operator_request.h"

#include <algorithm>
#include <array>
#include <sstream>

#include "raft/base/cluster_id.h"
#include "server/common/system/checked_file.h"
#include "server/lifecycle/directory/identity.h"

namespace rallypoint::server {
namespace {

constexpr int64_t kRequestSecondsMax = 3600;
/// In the order of OperatorRequest::Kind.
constexpr std::array<std::string_view, 6> kRequestWords = {"", "drill", "from", "retire", "revive", "move"};

}  // namespace

Result<OperatorRequest> OperatorRequest::read(storage::FileSystem& fs, const std::string& dir) {
  const Result<bool> exists = fs.exists(dir + "/" + kRecoverFile);
  if (!exists.is_ok() || !*exists) return Status::not_found("no request");
  const Result<std::string> text = read_checked_file(fs, dir, kRecoverFile);
  if (!text.is_ok()) return Status::data_loss(text.status().message());
  OperatorRequest request;
  std::istringstream words(*text);
  const bool has_numbers =
      static_cast<bool>(words >> std::hex >> request.cluster_id >> std::dec >> request.unix_time);
  std::string word;
  words >> word >> std::ws;
  std::getline(words, request.file, '\0');
  const auto* const kind = std::ranges::find(kRequestWords, word);
  if (!has_numbers || request.unix_time < 0 || kind == kRequestWords.end())
    return Status::data_loss("this release cannot read the request in " + dir + "/" + kRecoverFile);
  request.kind = static_cast<Kind>(kind - kRequestWords.begin());
  return request;
}

std::string OperatorRequest::text() const {
  std::string text = id_text(cluster_id) + " " + std::to_string(unix_time);
  if (kind != Kind::kRecover) text.append(" ").append(kRequestWords.at(static_cast<size_t>(kind)));
  return file.empty() ? text : text + " " + file;
}

std::string OperatorRequest::command() const {
  return kind == Kind::kRetire   ? "'rallypoint retire'"
         : kind == Kind::kRevive ? "'rallypoint revive'"
                                 : "'rallypoint recover'";
}

Status OperatorRequest::check(uint64_t present_cluster, int64_t now) const {
  if (cluster_id != present_cluster) return Status::failed_precondition("it was given for another cluster");
  if (std::abs(now - unix_time) > kRequestSecondsMax)
    return Status::failed_precondition(
        "it was given more than an hour ago; run it again if it is still needed");
  return Status::ok();
}

}  // namespace rallypoint::server
