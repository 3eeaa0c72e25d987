// ListReply turns the store's answer to STORE_LIST into the reply to LIST_KEYS, a part at a time. A net loop
// may share the node's thread, which must not parse a million keys in one step.
//
// Owned by a TcpStoreSession; its loop's thread only.
#pragma once

#include <google/protobuf/io/coded_stream.h>

#include <cstdint>
#include <string>
#include <utility>

#include "raft/base/bytes.h"
#include "raft/base/check.h"
#include "rendezvous/tcpstore/translate.h"

namespace rallypoint::server {

class ListReply {
 public:
  explicit ListReply(Bytes response) : response_(std::move(response)) {}

  [[nodiscard]] size_t bytes_held() const { return response_.size(); }

  /// Returns true when the reply is complete. It begins with the number of keys, so a first pass counts them.
  bool append_part(std::string& out) {
    if (!is_counted_) {
      if (!visit_part([this](std::string_view) { ++keys_; })) return false;
      rallypoint::tcpstore::append_number(out, keys_);
      is_counted_ = true;
      position_ = 0;
    }
    return visit_part([&](std::string_view key) { rallypoint::tcpstore::append_text(out, key); });
  }

 private:
  static constexpr int kPartBytes = 256 << 10;
  static constexpr uint32_t kValuesTag = v1::StoreResponse::kValuesFieldNumber << 3 | 2;

  /// Returns true after the last key. The keys are the first fields of the response.
  template <class Visit>
  bool visit_part(const Visit& visit) {
    const std::string_view rest = response_.view().substr(position_);
    google::protobuf::io::CodedInputStream input(reinterpret_cast<const uint8_t*>(rest.data()),
                                                 static_cast<int>(rest.size()));
    while (input.CurrentPosition() < kPartBytes) {
      if (input.ReadTag() != kValuesTag) return true;
      int size = 0;
      RALLY_CHECK(input.ReadVarintSizeAsInt(&size) && input.Skip(size), "bytes", response_.size());
      visit(rest.substr(static_cast<size_t>(input.CurrentPosition() - size), static_cast<size_t>(size)));
    }
    position_ += static_cast<size_t>(input.CurrentPosition());
    return false;
  }

  Bytes response_;
  size_t position_ = 0;
  uint64_t keys_ = 0;
  bool is_counted_ = false;
};

}  // namespace rallypoint::server
