// The v2 API's answers as JSON text, byte for byte as etcd writes them (field order, escaping, trailing newline).
// Appends to a string, builds no document. Pure functions.
#pragma once

#include <string>
#include <string_view>

#include "storage/v2/v2_types.h"

namespace rallypoint::server {

/// {"action":..,"node":{..},"prevNode":{..}}\n
std::string encode_event(const v2::Event& event);
/// The answer to the write itself: the same, or only the action if the client asked for noValueOnSuccess. (Watchers
/// are sent the same event by encode_event(), whole.)
std::string encode_write_answer(const v2::Event& event);
/// {"errorCode":..,"message":..,"cause":..,"index":..}\n
std::string encode_error(const v2::Error& error);
/// The HTTP status of a success (201 or 200) and of an error code.
int http_status(const v2::Event& event);
int http_status(const v2::Error& error);
/// "Key not found" for 100, ...
std::string_view v2_error_message(int code);

/// Writes what encode_event() writes for a get, node by node, so that a large directory can be encoded in slices.
class ListingEncoder {
 public:
  /// Call enter() before the children of a node and leave() after them. Both ignore `node.nodes`.
  void enter(const v2::NodeView& node);
  void leave(const v2::NodeView& node);
  [[nodiscard]] size_t size() const { return out_.size(); }
  /// The text since the last call.
  std::string take();

 private:
  std::string out_;
  size_t depth_ = 0;
  bool has_left_ = false;  ///< the last call was leave()
};

}  // namespace rallypoint::server
