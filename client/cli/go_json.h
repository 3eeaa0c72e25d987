// Messages of etcd's API as JSON in the shape in which Go's encoding/json writes etcd's structs, which is what
// `etcdctl -w json` prints and scripts read: names as in the proto file, numbers (enums too) as numbers, bytes in base64,
// what has its default value left out, a oneof as {"Response":{"ResponsePut":…}}. Pure.
#pragma once

#include <google/protobuf/message.h>

#include <string>
#include <string_view>

namespace rallypoint::client::cli {

/// With `hex_ids`, the ids of clusters and members are hexadecimal strings, which jq does not round.
void append_go_json(std::string& out, const google::protobuf::Message& message, bool hex_ids = false);
/// The same without the braces, for Go structs in which it is embedded; empty = nothing is set.
void append_go_json_fields(std::string& out, const google::protobuf::Message& message, bool hex_ids = false);

}  // namespace rallypoint::client::cli
