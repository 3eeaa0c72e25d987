#include "client/light/txn.h"

#include "client/light/convert.h"

namespace rallypoint::light {

Field<std::string_view> value(std::string_view key) {
  return {Condition::Target::kValue, key};
}
Field<int64_t> version(std::string_view key) {
  return {Condition::Target::kVersion, key};
}
Field<int64_t> create_revision(std::string_view key) {
  return {Condition::Target::kCreateRevision, key};
}
Field<int64_t> mod_revision(std::string_view key) {
  return {Condition::Target::kModRevision, key};
}
Field<int64_t> lease(std::string_view key) {
  return {Condition::Target::kLease, key};
}
Condition missing(std::string_view key) {
  return create_revision(key) == 0;
}
Condition exists(std::string_view key) {
  return create_revision(key) > 0;
}

Operation get(std::string_view key, const GetOptions& options) {
  etcdserverpb::RequestOp message;
  *message.mutable_request_range() = to_request(key, options);
  return {message.SerializeAsString()};
}

Operation put(std::string_view key, std::string_view value, const PutOptions& options) {
  etcdserverpb::RequestOp message;
  *message.mutable_request_put() = to_request(key, value, options);
  return {message.SerializeAsString()};
}

Operation del(std::string_view key, const DeleteOptions& options) {
  etcdserverpb::RequestOp message;
  *message.mutable_request_delete_range() = to_request(key, options);
  return {message.SerializeAsString()};
}

}  // namespace rallypoint::light
