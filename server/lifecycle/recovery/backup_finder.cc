#include "server/lifecycle/recovery/backup_finder.h"

#include <algorithm>
#include <filesystem>

#include "server/common/obs/logging.h"
#include "server/lifecycle/backups/backup_directory.h"
#include "server/lifecycle/directory/identity.h"
#include "server/lifecycle/founding/backup_choice.h"
#include "storage/backup/backup.h"

namespace rallypoint::server {
namespace {

/// Of further clusters in one directory, those with the oldest dates are left out.
constexpr size_t kOffersMax = 32;
constexpr size_t kTailBytes = 32;

pb::BackupOffer offer_of_file(storage::FileSystem& fs, const std::string& file) {
  pb::BackupOffer offer;
  offer.set_file(file);
  const Result<uint64_t> bytes = fs.size_of_all(file);
  offer.set_bytes(bytes.is_ok() ? *bytes : 0);
  if (std::error_code ignored; offer.bytes() < kTailBytes || !std::filesystem::is_regular_file(file, ignored))
    return offer;
  if (const auto opened = fs.open(file, storage::FileSystem::Mode::kRead); opened.is_ok())
    if (const auto tail = (*opened)->read_at(offer.bytes() - kTailBytes, kTailBytes); tail.is_ok())
      offer.set_tail(*tail);
  return offer;
}

/// The complete files of each cluster, the newest first.
std::vector<std::vector<BackupName>> series_in(const std::vector<std::string>& texts) {
  std::map<uint64_t, std::vector<BackupName>> by_cluster;
  for (const std::string& text : texts)
    if (const auto name = BackupName::parse(text); name && name->writer == 0)
      by_cluster[name->cluster_id].push_back(*name);
  std::vector<std::vector<BackupName>> series;
  for (auto& [cluster, names] : by_cluster) {
    std::ranges::sort(names, std::greater());
    series.push_back(std::move(names));
  }
  std::ranges::stable_sort(series, std::greater(), [](const auto& names) { return names.front().unix_s; });
  series.resize(std::min(series.size(), kOffersMax));
  return series;
}

}  // namespace

bool is_directory_of_backups(storage::FileSystem& fs, const std::string& path) {
  const auto names = fs.list(path);
  return names.is_ok() && std::ranges::none_of(*names, [](const std::string& name) {
           return name == kIdentityFile || name == "member";
         });
}

uint64_t cluster_in_name_of(const std::string& file) {
  return BackupName::parse(std::filesystem::path(file).filename()).value_or(BackupName()).cluster_id;
}

std::vector<pb::BackupOffer> BackupFinder::find() {
  if (const Result<bool> exists = fs_.exists(path_); !exists.is_ok() || !*exists) return {};
  if (!is_directory_of_backups(fs_, path_)) {
    pb::BackupOffer offer = offer_of_file(fs_, path_);
    offer.set_is_named(true);
    // A pipe can be read only once.
    if (std::error_code ignored; std::filesystem::is_regular_file(path_, ignored))
      if (const auto head = storage::identify_backup(fs_, path_); head.is_ok())
        describe_lineage(head->point, cluster_in_name_of(path_), offer);
    return {offer};
  }
  const auto texts = fs_.list(path_);
  std::vector<pb::BackupOffer> offers;
  for (const std::vector<BackupName>& names :
       series_in(texts.is_ok() ? *texts : std::vector<std::string>())) {
    std::optional<pb::BackupOffer> offer;
    for (auto name = names.begin(); name != names.end() && !offer; ++name)
      offer = verified(path_ + "/" + name->text());
    if (!offer) continue;
    std::error_code ignored;
    offer->set_is_in_backup_dir(std::filesystem::equivalent(path_, backup_dir_, ignored));
    offers.push_back(std::move(*offer));
  }
  return offers;
}

std::optional<pb::BackupOffer> BackupFinder::verified(const std::string& file) {
  pb::BackupOffer offer = offer_of_file(fs_, file);
  const std::pair key(file, offer.bytes());
  if (const auto known = known_.find(key); known != known_.end()) return known->second;
  const auto info = storage::verify_backup(fs_, file);
  if (info.status().code() == Code::kDataLoss) {
    log_warning("--restore-from leaves out a backup that is damaged or partial", {{"error", info.status()}});
    return known_[key] = std::nullopt;
  }
  // A file that can't be read may be the newest. Without a lineage, no other one counts as newer.
  if (!info.is_ok()) return offer;
  describe_lineage(info->point, cluster_in_name_of(file), offer);
  return known_[key] = std::move(offer);
}

}  // namespace rallypoint::server
