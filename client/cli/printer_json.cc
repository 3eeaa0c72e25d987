// -w json: one object, or one array of an object per endpoint, on one line.
#include <functional>

#include "client/cli/go_json.h"
#include "client/cli/printer.h"
#include "client/cli/text.h"
#include "raft/base/base64.h"
#include "raft/base/json_string.h"

namespace rallypoint::client::cli {
namespace {

using google::protobuf::Message;

class JsonPrinter final : public Printer {
 public:
  JsonPrinter(bool hex, std::ostream& out) : Printer(out), hex_(hex) {}

  Status put(const etcdserverpb::PutResponse& r) override { return whole(r); }
  Status get(const etcdserverpb::RangeResponse& r) override { return whole(r); }
  Status del(const etcdserverpb::DeleteRangeResponse& r) override { return whole(r); }
  Status txn(const etcdserverpb::TxnResponse& r) override { return whole(r); }
  Status revoke(int64_t, const etcdserverpb::LeaseRevokeResponse& r) override { return whole(r); }
  Status member_add(const etcdserverpb::MemberAddResponse& r) override { return whole(r, hex_); }
  Status member_remove(uint64_t, const etcdserverpb::MemberRemoveResponse& r) override { return whole(r, hex_); }
  Status member_update(uint64_t, const etcdserverpb::MemberUpdateResponse& r) override { return whole(r, hex_); }
  Status member_promote(uint64_t, const etcdserverpb::MemberPromoteResponse& r) override { return whole(r, hex_); }
  Status member_list(const etcdserverpb::MemberListResponse& r) override { return whole(r, hex_); }
  Status alarm(const etcdserverpb::AlarmResponse& r) override { return whole(r); }
  Status move_leader(uint64_t, uint64_t, const etcdserverpb::MoveLeaderResponse& r) override { return whole(r); }
  Status auth(const Message& r, const std::string&) override { return whole(r); }

  // Of the following etcd's client has structs of its own, without leaving out what is empty.
  Status watch(const etcdserverpb::WatchResponse& r) override {
    std::string text = "{\"Header\":";
    append_go_json(text, r.header());
    text += ",\"Events\":[";
    for (int i = 0; i < r.events_size(); ++i) {
      if (i > 0) text += ',';
      append_go_json(text, r.events(i));
    }
    text += "],\"CompactRevision\":" + std::to_string(r.compact_revision()) + ",\"Canceled\":" + word(r.canceled()) + ",\"Created\":" + word(r.created()) + ",\"CancelReason\":";
    append_json_string(text, r.cancel_reason());
    return line(text + '}');
  }
  Status grant(const etcdserverpb::LeaseGrantResponse& r) override {
    std::string text = embedded(r.header()) + "\"ID\":" + std::to_string(r.id()) + ",\"TTL\":" + std::to_string(r.ttl()) + ",\"Error\":";
    append_json_string(text, r.error());
    return line(text + '}');
  }
  Status keep_alive(const etcdserverpb::LeaseKeepAliveResponse& r) override {
    return line(embedded(r.header()) + "\"ID\":" + std::to_string(r.id()) + ",\"TTL\":" + std::to_string(r.ttl()) + '}');
  }
  Status time_to_live(const etcdserverpb::LeaseTimeToLiveResponse& r, bool) override {
    std::string text = embedded(r.header()) + "\"id\":" + std::to_string(r.id()) + ",\"ttl\":" + std::to_string(r.ttl()) + ",\"granted-ttl\":" +
                       std::to_string(r.grantedttl()) + ",\"keys\":";
    if (r.keys_size() == 0) return line(text + "null}");
    for (int i = 0; i < r.keys_size(); ++i) {
      text += i == 0 ? "[\"" : ",\"";
      append_base64(text, r.keys(i));
      text += '"';
    }
    return line(text + "]}");
  }
  Status leases(const etcdserverpb::LeaseLeasesResponse& r) override {
    std::string text = embedded(r.header()) + "\"leases\":[";
    for (int i = 0; i < r.leases_size(); ++i) text += (i == 0 ? "{\"id\":" : ",{\"id\":") + std::to_string(r.leases(i).id()) + '}';
    return line(text + "]}");
  }
  Status status(const std::vector<EndpointStatus>& all) override {
    return array(all.size(), [&](size_t i, std::string& text) { member(text, all[i].endpoint, "Status", all[i].status); });
  }
  Status hash(const std::vector<EndpointHash>& all) override {
    return array(all.size(), [&](size_t i, std::string& text) { member(text, all[i].endpoint, "HashKV", all[i].hash); });
  }
  Status health(const std::vector<EndpointHealth>& all) override {
    return array(all.size(), [&](size_t i, std::string& text) {
      text += "{\"endpoint\":";
      append_json_string(text, all[i].endpoint);
      text += std::string(",\"health\":") + word(all[i].healthy) + ",\"took\":\"" + duration_text(all[i].took_ns) + '"';
      if (!all[i].error.empty()) {
        text += ",\"error\":";
        append_json_string(text, all[i].error);
      }
      text += '}';
    });
  }
  Status snapshot_status(const SnapshotStatus& s) override {
    return line("{\"hash\":" + std::to_string(s.hash) + ",\"revision\":" + std::to_string(s.revision) + ",\"totalKey\":" + std::to_string(s.keys) +
                ",\"totalSize\":" + std::to_string(s.bytes) + '}');
  }
  [[nodiscard]] bool is_json() const override { return true; }

 private:
  static const char* word(bool value) { return value ? "true" : "false"; }

  Status line(const std::string& text) {
    out_ << text << '\n';
    return Status::ok();
  }
  Status whole(const Message& message, bool hex_ids = false) {
    std::string text;
    append_go_json(text, message, hex_ids);
    return line(text);
  }
  /// The header's fields and a comma.
  static std::string embedded(const etcdserverpb::ResponseHeader& header) {
    std::string text;
    append_go_json_fields(text, header);
    return '{' + text + (text.empty() ? "" : ",");
  }
  static void member(std::string& text, const std::string& endpoint, const char* name, const Message& message) {
    text += "{\"Endpoint\":";
    append_json_string(text, endpoint);
    text += std::string(",\"") + name + "\":";
    append_go_json(text, message);
    text += '}';
  }
  Status array(size_t size, const std::function<void(size_t, std::string&)>& add) {
    std::string text = "[";
    for (size_t i = 0; i < size; ++i) {
      if (i > 0) text += ',';
      add(i, text);
    }
    return line(text + ']');
  }

  const bool hex_;  ///< As in etcdctl, it changes only the answers of the member commands.
};

}  // namespace

std::unique_ptr<Printer> make_json_printer(bool hex, std::ostream& out) { return std::make_unique<JsonPrinter>(hex, out); }

}  // namespace rallypoint::client::cli
