// Requests and answers of any method that is linked in, as JSON, by the descriptors.
#pragma once

#include <google/protobuf/message.h>

#include <memory>
#include <string>
#include <string_view>

#include "raft/base/status.h"

namespace rallypoint::client {

struct MethodTypes {
  const google::protobuf::Message* request = nullptr;   ///< prototypes
  const google::protobuf::Message* response = nullptr;
};
/// "/etcdserverpb.KV/Range". Unimplemented: there is none.
Result<MethodTypes> find_method(std::string_view path);

/// InvalidArgument says what is wrong with the text.
Status from_json(std::string_view text, google::protobuf::Message& message);
std::string to_json(const google::protobuf::Message& message);

}  // namespace rallypoint::client
