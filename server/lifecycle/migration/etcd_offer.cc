#include "server/lifecycle/migration/etcd_offer.h"

#include <algorithm>
#include <boost/json/parse.hpp>
#include <boost/json/value.hpp>
#include <charconv>
#include <map>
#include <set>
#include <vector>

#include "raft/base/cluster_id.h"
#include "storage/backup/etcd_schema.h"
#include "storage/etcd_api/rpc.pb.h"
#include "storage/etcd_files/etcd_log.h"
#include "storage/etcd_files/etcd_v2_keys.h"
#include "storage/snapshot/etcd_database.h"

namespace rallypoint::server {
namespace {

constexpr size_t kNamedV2KeysMax = 5;
constexpr size_t kNamedV2KeyBytesMax = 200;

Status add_corrupt_members(const storage::EtcdDatabase& database, pb::EtcdOffer& offer) {
  return database.scan("alarm", [&](std::string_view key, std::string_view /*value*/) {
    if (etcdserverpb::AlarmMember alarm;
        alarm.ParseFromString(std::string(key)) && alarm.alarm() == etcdserverpb::CORRUPT)
      offer.add_corrupt_members(alarm.memberid());
    return Status::ok();
  });
}

/// The list in the database is not enough: after a restore by etcd 3.4, it has the members of the old
/// cluster.
Status add_etcds_voters(const storage::EtcdDatabase& database, const storage::EtcdSnapshot& snapshot,
                        const storage::EtcdLog& log, pb::EtcdOffer& offer) {
  std::map<uint64_t, pb::ClusterInfo::Member> listed;
  RALLY_RETURN_IF_ERROR(database.scan("members", [&](std::string_view key, std::string_view value) {
    uint64_t id = 0;
    std::from_chars(key.data(), key.data() + key.size(), id, 16);
    listed[id] = parse_etcds_member(value).value_or(pb::ClusterInfo::Member());
    return Status::ok();
  }));
  const bool is_log_newer = !log.snapshot.voters.empty() && log.snapshot.index > snapshot.index;
  const storage::EtcdSnapshot& base = is_log_newer ? log.snapshot : snapshot;
  std::set<uint64_t> voters(base.voters.begin(), base.voters.end());
  for (const storage::EtcdLog::VoterChange& change : log.voter_changes) {
    if (change.index <= base.index || change.index > std::max(log.commit, offer.applied())) continue;
    // etcd refuses some additions only when it applies them.
    if (change.adds && (listed.contains(change.member) || change.index > offer.applied()))
      voters.insert(change.member);
    if (!change.adds) voters.erase(change.member);
  }
  if (voters.empty()) return Status::data_loss("its log and its snapshots name no member");
  for (const uint64_t id : voters) {
    pb::ClusterInfo::Member& voter = *offer.add_voters() = listed[id];
    voter.set_id(id);
    if (voter.peer_urls().empty()) voter.add_peer_urls(id_text(id));
  }
  return Status::ok();
}

}  // namespace

Result<EtcdData> read_etcd_data(storage::FileSystem& fs, const std::string& member,
                                const std::string& log_path, int64_t now_unix_s) {
  const auto database = storage::EtcdDatabase::open(fs, member + "/snap/db");
  if (!database.is_ok()) return database.status();
  const Result<storage::EtcdSavedIndex> saved = storage::read_saved_index(*database);
  if (!saved.is_ok()) return saved.status();
  const Result<storage::EtcdSnapshot> snapshot = storage::read_etcd_snapshot(fs, member + "/snap");
  if (!snapshot.is_ok()) return snapshot.status();
  const uint64_t unlisted = std::min(saved->index, snapshot->index);
  const Result<storage::EtcdLog> log = storage::read_etcd_log(fs, log_path, unlisted);
  if (!log.is_ok() && log.status().code() != Code::kNotFound) return log.status();
  if (!log.is_ok() || log->cluster_id == 0)
    return Status::failed_precondition(log_path + " has no log. Give the --wal-dir that etcd had");
  auto hashes = storage::EtcdHashes::read(*database);
  if (!hashes.is_ok()) return hashes.status();
  EtcdData data{.hashes = std::make_shared<storage::EtcdHashes>(std::move(*hashes))};
  const auto v2_keys = storage::find_etcd_v2_keys(*snapshot, log->v2_entries, now_unix_s);
  if (!v2_keys.is_ok()) return v2_keys.status();
  for (size_t i = 0; i < std::min(v2_keys->size(), kNamedV2KeysMax); ++i)
    data.first_v2_keys.append(i == 0 ? "" : " ").append((*v2_keys)[i], 0, kNamedV2KeyBytesMax);

  const storage::EtcdProgress progress = storage::progress_of_etcd(*log, *saved);
  pb::EtcdOffer& offer = data.offer;
  offer.set_folder(member);
  offer.set_cluster_id(log->cluster_id);
  offer.set_member_id(log->member_id);
  offer.set_applied(progress.applied);
  offer.set_last_applied_write(
      std::max({progress.last_applied_write, unlisted, std::min(log->snapshot.index, progress.applied)}));
  offer.set_revision(data.hashes->revision());
  offer.set_compacted(data.hashes->compacted());
  offer.set_last_write(progress.last_write);
  offer.set_was_killed(progress.was_killed);
  offer.set_last_term(log->last_term);
  offer.set_last_index(log->last_index);
  offer.set_v2_keys(v2_keys->size());
  RALLY_RETURN_IF_ERROR(add_etcds_voters(*database, *snapshot, *log, offer));
  RALLY_RETURN_IF_ERROR(add_corrupt_members(*database, offer));
  return data;
}

std::optional<pb::ClusterInfo::Member> parse_etcds_member(std::string_view text) {
  boost::system::error_code error;
  const boost::json::value json = boost::json::parse(text, error);
  const boost::json::value* name = json.find_pointer("/name", error);
  const boost::json::value* urls = json.find_pointer("/peerURLs", error);
  if (urls == nullptr || !urls->is_array() || urls->get_array().empty()) return std::nullopt;
  pb::ClusterInfo::Member member;
  if (name != nullptr && name->is_string()) member.set_name(std::string(name->get_string()));
  for (const boost::json::value& url : urls->get_array())
    member.add_peer_urls(url.is_string() ? std::string(url.get_string()) : "");
  return member;
}

}  // namespace rallypoint::server
