#include "server/coordination/transport/frame.h"

#include <algorithm>
#include <array>

#include "raft/base/byte_order.h"
#include "raft/base/cluster_id.h"
#include "raft/base/crc32c.h"

namespace rallypoint::server {
namespace {

constexpr std::string_view kMagic = "RLYP";
constexpr size_t kRejectTextMax = 512;

bool looks_like_http(std::string_view bytes) {
  static constexpr std::array<std::string_view, 8> kMethods = {"GET ",    "PUT ",  "POST ", "HEAD ",
                                                               "DELETE ", "OPTIO", "PRI *", "PATCH"};
  for (std::string_view method : kMethods) {
    if (bytes.substr(0, method.size()) == method) return true;
  }
  return false;
}

Status too_short(const char* what, size_t size, size_t least) {
  return Status::invalid_argument(std::string(what) + " of " + std::to_string(size) + " bytes, at least " +
                                  std::to_string(least) + " are needed");
}

}  // namespace

const char* lane_name(Lane lane) { return lane == Lane::kUrgent ? "urgent" : "bulk"; }

uint32_t frame_crc_seed(FrameType type, uint32_t length) {
  std::array<char, 8> covered{};
  store_little_endian(covered.data(), length);
  covered[4] = static_cast<char>(type);
  return crc32c(0, {covered.data(), covered.size()});
}

void put_frame_head(const FrameHead& head, std::string& out) {
  append_little_endian(out, head.length);
  append_little_endian(out, head.crc);
  append_little_endian(out, static_cast<uint8_t>(head.type));
  out.append(3, '\0');
}

Result<FrameHead> get_frame_head(std::string_view bytes, size_t length_max) {
  if (bytes.size() < kFrameHeadBytes) return too_short("frame head", bytes.size(), kFrameHeadBytes);
  if (looks_like_http(bytes)) {
    return Status::invalid_argument("a HTTP request; this is the port for members, clients use the client URL");
  }
  if (bytes.starts_with("HTTP/")) return Status::invalid_argument("an HTTP answer; this is a port for clients, name the peer URL");
  const auto length = little_endian_at<uint32_t>(bytes, 0);
  if (length > length_max && bytes.starts_with("\x16\x03"))
    return Status::invalid_argument("a TLS handshake, but this port has no https URL in --listen-peer-urls");
  const auto type = static_cast<uint8_t>(bytes[8]);
  if (length > length_max) {
    return Status::invalid_argument("a frame of " + std::to_string(length) + " bytes, at most " +
                                    std::to_string(length_max) + " are allowed here");
  }
  if (type == 0 || type > kFrameTypeLast || bytes.substr(9, 3) != std::string_view("\0\0\0", 3)) {
    return Status::invalid_argument("a frame of unknown type " + std::to_string(type));
  }
  return FrameHead{length, little_endian_at<uint32_t>(bytes, 4), static_cast<FrameType>(type)};
}

std::string encode_hello(const Hello& hello) {
  std::string out(kMagic);
  append_little_endian(out, hello.version);
  append_little_endian(out, static_cast<uint8_t>(hello.lane));
  append_little_endian(out, static_cast<uint8_t>(hello.is_at_own_url));
  append_little_endian(out, hello.cluster_id);
  append_little_endian(out, hello.from.value());
  append_little_endian(out, hello.to.value());
  append_little_endian(out, hello.directory.value());
  append_little_endian(out, hello.founding);
  const size_t count_at = out.size();
  out.push_back(0);
  for (const std::string& endpoint : hello.endpoints) {
    if (endpoint.size() > UINT8_MAX || static_cast<size_t>(out[count_at]) == kHelloEndpointsMax) continue;
    ++out[count_at];
    out.push_back(static_cast<char>(endpoint.size()));
    out += endpoint;
  }
  append_little_endian(out, hello.process);
  append_little_endian(out, hello.log_end.term.value());
  append_little_endian(out, hello.log_end.index.value());
  append_little_endian(out, static_cast<uint8_t>(hello.takes_answers));
  return out;
}

namespace {
/// Takes them from the front of `bytes`.
Result<std::vector<std::string>> decode_endpoints(std::string_view& bytes) {
  std::vector<std::string> endpoints;
  if (bytes.empty()) return endpoints;
  const auto count = static_cast<uint8_t>(bytes[0]);
  bytes.remove_prefix(1);
  if (count > kHelloEndpointsMax) return Status::invalid_argument("hello with " + std::to_string(count) + " endpoints");
  for (uint8_t i = 0; i < count; ++i) {
    const size_t size = bytes.empty() ? 0 : static_cast<uint8_t>(bytes[0]);
    if (bytes.size() < 1 + size || size == 0) return Status::invalid_argument("hello with a malformed endpoint");
    endpoints.emplace_back(bytes.substr(1, size));
    bytes.remove_prefix(1 + size);
  }
  return endpoints;
}
}  // namespace

Result<Hello> decode_hello(std::string_view body) {
  if (body.size() < kHelloBytes) return too_short("hello", body.size(), kHelloBytes);
  if (body.substr(0, kMagic.size()) != kMagic) return Status::invalid_argument("hello without its magic number");
  const auto lane = static_cast<uint8_t>(body[6]);
  if (lane >= kLanes) return Status::invalid_argument("hello for unknown lane " + std::to_string(lane));
  const bool has_founding = body.size() >= kHelloBytes + 8;
  std::string_view rest = has_founding ? body.substr(kHelloBytes + 8) : std::string_view();
  auto endpoints = decode_endpoints(rest);
  if (!endpoints.is_ok()) return endpoints.status();
  const auto later_number = [&](size_t at) { return rest.size() < at + 8 ? 0 : little_endian_at<uint64_t>(rest, at); };
  return Hello{.version = little_endian_at<uint16_t>(body, 4),
               .lane = static_cast<Lane>(lane),
               .cluster_id = little_endian_at<uint64_t>(body, 8),
               .from = NodeId(little_endian_at<uint64_t>(body, 16)),
               .to = NodeId(little_endian_at<uint64_t>(body, 24)),
               .directory = DirectoryId(little_endian_at<uint64_t>(body, 32)),
               .founding = has_founding ? little_endian_at<uint64_t>(body, kHelloBytes) : 0,
               .endpoints = std::move(*endpoints),
               .process = later_number(0),
               .is_at_own_url = body[7] != 0,
               .log_end = {Term(later_number(8)), Index(later_number(16))},
               .takes_answers = rest.size() > 24 && rest[24] != 0};
}

std::string encode_query(std::string_view question) {
  std::string out(kMagic);
  append_little_endian(out, kPeerProtocolVersion);
  return out.append(question);
}

Result<std::string_view> decode_query(std::string_view body) {
  if (body.size() < kMagic.size() + 2) return too_short("query", body.size(), kMagic.size() + 2);
  if (body.substr(0, kMagic.size()) != kMagic) return Status::invalid_argument("query without its magic number");
  if (little_endian_at<uint16_t>(body, 4) != kPeerProtocolVersion)
    return Status::invalid_argument("query of peer protocol version " + std::to_string(little_endian_at<uint16_t>(body, 4)));
  return body.substr(kMagic.size() + 2);
}

std::string encode_welcome(const Welcome& welcome) {
  std::string out;
  append_little_endian(out, welcome.version);
  out.append(6, '\0');
  append_little_endian(out, welcome.directory.value());
  append_little_endian(out, welcome.process);
  return out;
}

Result<Welcome> decode_welcome(std::string_view body) {
  if (body.size() < kWelcomeBytes) return too_short("welcome", body.size(), kWelcomeBytes);
  return Welcome{little_endian_at<uint16_t>(body, 0), DirectoryId(little_endian_at<uint64_t>(body, 8)),
                 body.size() < kWelcomeBytes + 8 ? 0 : little_endian_at<uint64_t>(body, kWelcomeBytes)};
}

std::string encode_reject(const Reject& reject) {
  return static_cast<char>(reject.reason) + reject.text.substr(0, kRejectTextMax);
}

Result<Reject> decode_reject(std::string_view body) {
  if (body.empty()) return too_short("reject", 0, 1);
  std::string text(body.substr(1, kRejectTextMax));
  // It goes into a log line: a peer must not be able to forge lines there.
  for (char& c : text) {
    if (c < ' ' || c > '~') c = '?';
  }
  return Reject{static_cast<RejectReason>(body[0]), std::move(text)};
}

std::optional<Reject> judge_hello(const Hello& hello, const Host& host) {
  const auto number = [](uint64_t value) { return std::to_string(value); };
  if (hello.version != kPeerProtocolVersion) {
    return Reject{RejectReason::kVersion, "peer protocol version " + number(hello.version) +
                                              " is not supported, this member speaks " +
                                              number(kPeerProtocolVersion)};
  }
  if (host.cluster_id == 0) return Reject{RejectReason::kBusy, "this member has no identity yet"};
  if (hello.cluster_id != host.cluster_id) {
    return Reject{RejectReason::kWrongCluster, "cluster id " + id_text(hello.cluster_id) +
                                                   " is another cluster's, this member is in " +
                                                   id_text(host.cluster_id)};
  }
  if (hello.to != host.self) {
    return Reject{RejectReason::kWrongMember, "this is member " + id_text(host.self) + ", not member " +
                                                  id_text(hello.to)};
  }
  if (hello.from == host.self || hello.from.is_zero()) {
    return Reject{RejectReason::kWrongMember,
                  "member id " + id_text(hello.from) + " can not be the caller's"};
  }
  if (std::find(host.removed.begin(), host.removed.end(), hello.from) != host.removed.end()) {
    return Reject{RejectReason::kRemoved, "member " + id_text(hello.from) + " was removed from the cluster"};
  }
  if (hello.founding != 0 && host.founding != 0 && hello.founding != host.founding) {
    return Reject{RejectReason::kFoundedTwice,
                  "cluster " + id_text(hello.cluster_id) + " was founded twice: member " + id_text(hello.from) +
                      " and member " + id_text(host.self) + " have no common past"};
  }
  if (!host.admits_peers)
    return Reject{RejectReason::kBusy, "this member is alone and has no --listen-peer-urls; add the caller with 'rallypoint member add'"};
  if (hello.process != 0 && host.callers_process != 0 && hello.process != host.callers_process)
    return Reject{RejectReason::kBusy, "another process answers at the URL of member " + id_text(hello.from)};
  return std::nullopt;
}

}  // namespace rallypoint::server
