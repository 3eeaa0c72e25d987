#include "tests/support/raw_h2_client.h"

namespace rallypoint::server {

namespace h2 {

std::string number32(uint32_t value) {
  return {static_cast<char>(value >> 24), static_cast<char>(value >> 16), static_cast<char>(value >> 8),
          static_cast<char>(value)};
}

uint32_t to_number32(std::string_view bytes) {
  const auto* at = reinterpret_cast<const uint8_t*>(bytes.data());
  return uint32_t{at[0]} << 24 | uint32_t{at[1]} << 16 | uint32_t{at[2]} << 8 | at[3];
}

std::string frame(uint8_t type, uint8_t flags, int32_t stream, std::string_view payload) {
  std::string bytes = number32(static_cast<uint32_t>(payload.size()) << 8 | type);
  bytes += static_cast<char>(flags);
  bytes += number32(static_cast<uint32_t>(stream));
  bytes += payload;
  return bytes;
}

std::string setting(uint16_t id, uint32_t value) {
  return std::string{static_cast<char>(id >> 8), static_cast<char>(id)} + number32(value);
}

std::string message(std::string_view bytes, uint8_t compressed) {
  std::string framed(1, static_cast<char>(compressed));
  framed += number32(static_cast<uint32_t>(bytes.size()));
  framed += bytes;
  return framed;
}

}  // namespace h2

std::string RawH2Client::Stream::field(std::string_view name) const {
  for (const auto* fields : {&trailers, &head})
    for (const auto& [key, value] : *fields)
      if (key == name) return value;
  return "";
}

int RawH2Client::Stream::status() const {
  return field("grpc-status").empty() ? -1 : std::stoi(field("grpc-status"));
}

std::vector<std::string> RawH2Client::Stream::messages() const {
  std::vector<std::string> found;
  for (std::string_view left = body; left.size() >= 5;) {
    const size_t size = h2::to_number32(left.substr(1));
    if (left.size() - 5 < size) break;
    found.emplace_back(left.substr(5, size));
    left.remove_prefix(5 + size);
  }
  return found;
}

RawH2Client::RawH2Client(uint16_t port) : socket_(port) {
  nghttp2_hd_deflate_new(&deflater_, 4096);
  nghttp2_hd_inflate_new(&inflater_);
}

RawH2Client::~RawH2Client() {
  nghttp2_hd_deflate_del(deflater_);
  nghttp2_hd_inflate_del(inflater_);
}

bool RawH2Client::greet(uint32_t stream_window) {
  return send(
      std::string(h2::kPreface) +
      h2::frame(h2::kSettings, 0, 0, h2::setting(NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, stream_window)) +
      h2::frame(h2::kWindowUpdate, 0, 0, h2::number32(h2::kWindowMax - 65535)));
}

std::string RawH2Client::block(const std::vector<h2::Field>& fields) {
  std::vector<nghttp2_nv> list;
  for (const auto& [name, value] : fields)
    list.push_back({reinterpret_cast<uint8_t*>(const_cast<char*>(name.data())),
                    reinterpret_cast<uint8_t*>(const_cast<char*>(value.data())), name.size(), value.size(),
                    NGHTTP2_NV_FLAG_NONE});
  std::string bytes(nghttp2_hd_deflate_bound(deflater_, list.data(), list.size()), '\0');
  const ssize_t size = nghttp2_hd_deflate_hd(deflater_, reinterpret_cast<uint8_t*>(bytes.data()),
                                             bytes.size(), list.data(), list.size());
  bytes.resize(static_cast<size_t>(size));
  return bytes;
}

std::vector<h2::Field> RawH2Client::head(std::string_view path, const std::vector<h2::Field>& more) {
  std::vector<h2::Field> fields = {{":method", "POST"},
                                   {":scheme", "http"},
                                   {":path", std::string(path)},
                                   {":authority", "localhost"},
                                   {"content-type", "application/grpc"},
                                   {"te", "trailers"}};
  fields.insert(fields.end(), more.begin(), more.end());
  return fields;
}

int32_t RawH2Client::open(const std::vector<h2::Field>& fields, bool end) {
  const int32_t stream = next_stream();
  send(h2::kHeaders, static_cast<uint8_t>(h2::kEndHeaders | (end ? h2::kEndStream : 0)), stream,
       block(fields));
  return stream;
}

void RawH2Client::write_bytes(int32_t stream, std::string_view bytes, bool end) {
  do {
    const std::string_view part = bytes.substr(0, 16384);
    bytes.remove_prefix(part.size());
    send(h2::kData, end && bytes.empty() ? h2::kEndStream : h2::kNone, stream, part);
  } while (!bytes.empty());
}

int32_t RawH2Client::call(std::string_view path, const google::protobuf::MessageLite& request,
                          const std::vector<h2::Field>& more) {
  const int32_t stream = open(path, more);
  write(stream, request.SerializeAsString(), true);
  return stream;
}

bool RawH2Client::receive() {
  const std::string head = socket_.read_bytes(9);
  if (head.empty()) return false;
  const size_t size = h2::to_number32(head) >> 8;
  const std::string payload = size == 0 ? "" : socket_.read_bytes(size);
  if (payload.size() != size) return false;
  take(static_cast<uint8_t>(head[3]), static_cast<uint8_t>(head[4]),
       static_cast<int32_t>(h2::to_number32(head.substr(5))), payload);
  return true;
}

const RawH2Client::Stream& RawH2Client::wait(int32_t stream) {
  while (!streams[stream].ended && !streams[stream].reset && receive()) {
  }
  return streams[stream];
}

std::vector<std::string> RawH2Client::wait_messages(int32_t stream, size_t count) {
  while (streams[stream].messages().size() < count && !streams[stream].ended && !streams[stream].reset &&
         receive()) {
  }
  return streams[stream].messages();
}

bool RawH2Client::alive(std::string_view payload) {
  const size_t before = ping_answers;
  if (!send(h2::kPing, 0, 0, payload)) return false;
  while (ping_answers == before)
    if (!receive()) return false;
  return ping_answer == payload;
}

bool RawH2Client::wait_closed() {
  while (receive()) {
  }
  return socket_.read_to_end() != "TIMEOUT";
}

void RawH2Client::take(uint8_t type, uint8_t flags, int32_t stream, std::string_view payload) {
  switch (type) {
    case h2::kData:
      streams[stream].body += payload;
      break;
    case h2::kHeaders: {
      Stream& to = streams[stream];
      (++to.header_frames == 1 ? to.head : to.trailers) = inflate(payload);
      break;
    }
    case h2::kReset:
      streams[stream].reset = h2::to_number32(payload);
      return;
    case h2::kSettings:
      if ((flags & h2::kAck) != 0) return;
      for (; payload.size() >= 6; payload.remove_prefix(6))
        settings[static_cast<uint16_t>(static_cast<uint8_t>(payload[0]) << 8 |
                                       static_cast<uint8_t>(payload[1]))] =
            h2::to_number32(payload.substr(2));
      if (acknowledge) send(h2::kSettings, h2::kAck, 0);
      return;
    case h2::kPing:
      if ((flags & h2::kAck) != 0)
        ++ping_answers, ping_answer = payload;
      else if (++pings; acknowledge)
        send(h2::kPing, h2::kAck, 0, payload);
      return;
    case h2::kGoAway:
      goaway = h2::to_number32(payload.substr(4));
      goaway_text = payload.substr(8);
      return;
    case h2::kWindowUpdate:
      if (stream == 0) window_updates += h2::to_number32(payload);
      return;
    default:
      return;
  }
  if ((flags & h2::kEndStream) != 0) streams[stream].ended = true;
}

std::vector<h2::Field> RawH2Client::inflate(std::string_view block) {
  std::vector<h2::Field> fields;
  for (;;) {
    nghttp2_nv field;
    int flags = 0;
    const ssize_t used = nghttp2_hd_inflate_hd2(
        inflater_, &field, &flags, reinterpret_cast<const uint8_t*>(block.data()), block.size(), 1);
    if (used < 0) break;
    block.remove_prefix(static_cast<size_t>(used));
    if ((flags & NGHTTP2_HD_INFLATE_EMIT) != 0)
      fields.emplace_back(std::string(reinterpret_cast<char*>(field.name), field.namelen),
                          std::string(reinterpret_cast<char*>(field.value), field.valuelen));
    if ((flags & NGHTTP2_HD_INFLATE_FINAL) != 0) break;
  }
  nghttp2_hd_inflate_end_headers(inflater_);
  return fields;
}

}  // namespace rallypoint::server
