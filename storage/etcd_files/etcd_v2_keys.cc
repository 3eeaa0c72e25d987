#include "storage/etcd_files/etcd_v2_keys.h"

#include <algorithm>
#include <boost/json/parse.hpp>
#include <boost/json/value.hpp>
#include <ctime>
#include <map>
#include <optional>
#include <set>
#include <string_view>
#include <utility>

namespace rallypoint::storage {
namespace {

constexpr std::string_view kV2KeysRoot = "/1";
constexpr int64_t kNeverExpires = INT64_MAX;
constexpr int64_t kV2NanosPerSecond = 1'000'000'000;
/// POST names a key by the v2 index, with so many digits.
constexpr size_t kPostedNameDigits = 20;
/// It stands for such a name. No client's path has an empty part.
constexpr std::string_view kPostedMark = "//";
/// Each directory takes two levels. A deeper store counts as malformed.
constexpr size_t kV2StoreDepthMax = 1000;

/// Reads a time of RFC 3339. Go writes the year 1 for none.
int64_t expiry_in_snapshot(const boost::json::value* time) {
  std::tm parts = {};
  const bool is_text = time != nullptr && time->is_string();
  const char* rest = is_text ? ::strptime(time->get_string().c_str(), "%Y-%m-%dT%H:%M:%S", &parts) : nullptr;
  if (rest == nullptr || parts.tm_year < 70 || parts.tm_year > 300) return kNeverExpires;
  int64_t nanos = 0;
  if (*rest == '.') ++rest;
  for (int64_t unit = kV2NanosPerSecond; *rest >= '0' && *rest <= '9'; ++rest)
    nanos += (*rest - '0') * (unit /= 10);
  std::tm zone = {};
  if (::strptime(rest, "%z", &zone) == nullptr) return kNeverExpires;
  return (::timegm(&parts) - zone.tm_gmtoff) * kV2NanosPerSecond + nanos;
}

class EtcdV2Replay {
 public:
  void load(const std::string& path, const boost::json::value& json) {
    const boost::json::object* fields = json.if_object();
    if (fields == nullptr) return;
    const boost::json::value* children = fields->if_contains("Children");
    const boost::json::value* value = fields->if_contains("Value");
    Key& key = keys_[path] = {children != nullptr && children->is_object(),
                              expiry_in_snapshot(fields->if_contains("ExpireTime"))};
    if (value != nullptr && value->is_string()) key.value = std::string(value->get_string());
    if (!key.is_directory) return;
    for (const auto& child : children->get_object())
      load(path + "/" + std::string(child.key()), child.value());
  }

  void apply(const EtcdV2Request& request) {
    if (request.method == "SYNC") now_ns_ = std::max(now_ns_, request.sent_unix_ns);
    if (!request.path.starts_with(kV2KeysRoot)) return;
    if (request.method == "POST") {
      // The one that expires first comes first, so the others stay when a client deletes one of them.
      const std::string expiry = std::to_string(expiry_of(request));
      create(request.path + std::string(kPostedMark) + std::string(kPostedNameDigits - expiry.size(), '0') +
                 expiry + "-" + std::to_string(++posts_),
             request);
    }
    if (request.path == kV2KeysRoot) return;  // It is read-only.
    if (request.method == "PUT") put(request);
    if (request.method == "DELETE") remove(request);
  }

  std::vector<std::string> keys_at(int64_t now_ns) {
    now_ns_ = std::max(now_ns_, now_ns);
    std::vector<std::string> paths;
    for (const auto& [path, key] : keys_)
      if (!key.is_directory) paths.push_back(path);
    std::erase_if(paths, [&](const std::string& path) { return find(path) == nullptr; });
    for (std::string& path : paths)
      if (const size_t mark = path.find(kPostedMark); mark != std::string::npos)
        path.replace(mark, std::string::npos, "/*");
    return paths;
  }

 private:
  struct Key {
    bool is_directory = false;
    int64_t expires_ns = kNeverExpires;
    std::optional<std::string> value = {};  ///< empty if it is unknown, or if the key may not exist
  };

  static int64_t expiry_of(const EtcdV2Request& request) {
    return request.expires_unix_ns == 0 ? kNeverExpires : request.expires_unix_ns;
  }

  void erase_tree(const std::string& path) {
    keys_.erase(keys_.lower_bound(path + '/'), keys_.lower_bound(path + static_cast<char>('/' + 1)));
    keys_.erase(path);
  }

  /// Removes the key or a directory above it, if that has expired.
  Key* find(const std::string& path) {
    for (size_t end = 0; end != std::string::npos;) {
      end = path.find('/', end + 1);
      const std::string part = path.substr(0, end);
      if (const auto found = keys_.find(part); found != keys_.end() && found->second.expires_ns <= now_ns_)
        erase_tree(part);
    }
    const auto found = keys_.find(path);
    return found == keys_.end() ? nullptr : &found->second;
  }

  /// A new name of the kind that POST makes stands for one of the keys that it has made in that directory.
  Key* find_or_name(const std::string& path) {
    if (Key* key = find(path)) return key;
    const size_t slash = path.rfind('/');
    const std::string prefix = path.substr(0, slash).append(kPostedMark);
    const auto posted = keys_.lower_bound(prefix);
    if (path.size() - slash - 1 != kPostedNameDigits || posted == keys_.end() ||
        !posted->first.starts_with(prefix) || !named_.insert(path).second)
      return nullptr;
    Key& key = keys_[path] = {posted->second.is_directory, posted->second.expires_ns};
    keys_.erase(posted);
    return &key;
  }

  void create(const std::string& path, const EtcdV2Request& request) {
    find(path);
    const size_t last = std::min(path.find(kPostedMark), path.rfind('/'));
    for (size_t end = path.find('/', 1); end <= last; end = path.find('/', end + 1)) {
      const Key& parent = keys_.try_emplace(path.substr(0, end), Key{true}).first->second;
      if (!parent.is_directory && parent.value) return;
    }
    keys_[path] = {request.is_directory, expiry_of(request), request.value};
  }

  static bool has_other_value(const Key& key, const EtcdV2Request& request) {
    return key.value && !request.previous_value.empty() && *key.value != request.previous_value;
  }

  void put(const EtcdV2Request& request) {
    const bool compares = request.has_previous_index || !request.previous_value.empty();
    const bool must_exist = request.must_exist.value_or(compares || request.is_refresh);
    const bool must_be_new = !request.must_exist.value_or(true);
    Key* const key = find_or_name(request.path);
    if (key == nullptr) return must_exist ? void() : create(request.path, request);
    if (key->is_directory) {
      if (request.must_exist.value_or(false) && !compares && request.value.empty())
        key->expires_ns = expiry_of(request);
    } else if (!must_exist && !must_be_new) {
      create(request.path, request);
    } else if (has_other_value(*key, request) || (must_be_new && key->value)) {
      return;
    } else if (request.has_previous_index || !key->value) {
      *key = {false, std::max(key->expires_ns, expiry_of(request))};
    } else {
      *key = {false, expiry_of(request), request.is_refresh ? *key->value : request.value};
    }
  }

  void remove(const EtcdV2Request& request) {
    Key* const key = find_or_name(request.path);
    if (key == nullptr) return;
    if (request.has_previous_index || !request.previous_value.empty()) {
      if (key->is_directory || has_other_value(*key, request)) return;
      if (request.has_previous_index || !key->value) return key->value.reset();
    }
    if (request.is_recursive) return erase_tree(request.path);
    const auto child = keys_.lower_bound(request.path + '/');
    const bool is_empty = child == keys_.end() || !child->first.starts_with(request.path + '/');
    if (!key->is_directory || (request.is_directory && is_empty)) keys_.erase(request.path);
  }

  std::map<std::string, Key> keys_;
  std::set<std::string> named_;  ///< by find_or_name()
  uint64_t posts_ = 0;
  int64_t now_ns_ = 0;
};

}  // namespace

Result<std::vector<std::string>> find_etcd_v2_keys(const EtcdSnapshot& snapshot,
                                                   const std::vector<EtcdLog::V2Entry>& entries,
                                                   int64_t now_unix_s) {
  EtcdV2Replay replay;
  if (!snapshot.v2_store.empty()) {
    boost::system::error_code error;
    boost::json::parse_options limits;
    limits.max_depth = kV2StoreDepthMax;
    const boost::json::value store = boost::json::parse(snapshot.v2_store, error, {}, limits);
    if (error)
      return Status::data_loss("the v2 store in its newest snapshot is malformed: " + error.message());
    if (const boost::json::value* keys = store.find_pointer("/Root/Children/1", error))
      replay.load(std::string(kV2KeysRoot), *keys);
  }
  for (const EtcdLog::V2Entry& entry : entries)
    if (entry.index > snapshot.index) replay.apply(entry.request);
  std::vector<std::string> keys = replay.keys_at(now_unix_s * kV2NanosPerSecond);
  for (std::string& key : keys) key.erase(0, kV2KeysRoot.size());
  return keys;
}

}  // namespace rallypoint::storage
