#include "server/clients/api/v3/validate.h"

#include <google/protobuf/io/coded_stream.h>
#include <google/protobuf/wire_format_lite.h>

#include <algorithm>
#include <array>
#include <map>
#include <set>

#include "server/common/protocol/errors.h"

namespace rallypoint::server::v3 {
namespace {

namespace pb = etcdserverpb;
using Operations = google::protobuf::RepeatedPtrField<pb::RequestOp>;

/// Half-open ranges of keys, merged where they touch.
class KeyRanges {
 public:
  void add(const pb::DeleteRangeRequest& request) {
    const std::string_view end = request.range_end();
    if (end.empty()) points_.insert(request.key());  // [k, k + "\0") would need memory for its end
    // A range up to the last key ("\0") is none here: etcd lets a transaction clear the store and put something.
    else if (end > request.key()) add(request.key(), end);
  }
  [[nodiscard]] bool contains(std::string_view key) const {
    if (points_.contains(key)) return true;
    auto after = ranges_.upper_bound(key);
    if (after == ranges_.begin()) return false;
    return key < std::prev(after)->second;
  }
  void merge(KeyRanges&& other) {
    points_.merge(other.points_);
    for (const auto& [start, end] : other.ranges_) add(start, end);
  }

 private:
  void add(std::string_view start, std::string_view end) {
    auto at = ranges_.upper_bound(start);
    if (at != ranges_.begin() && std::prev(at)->second >= start) at = std::prev(at);
    while (at != ranges_.end() && end >= at->first) {
      start = std::min(start, at->first);
      end = std::max(end, at->second);
      at = ranges_.erase(at);
    }
    ranges_.emplace(start, end);
  }

  std::set<std::string_view> points_;
  std::map<std::string_view, std::string_view> ranges_;  ///< start -> end
};

/// What a list of operations would change.
struct Changes {
  std::set<std::string_view> puts;
  KeyRanges deletes;
};

/// Adds what `operations` change; false if a key would be put twice, or put and deleted.
bool collect(const Operations& operations, Changes& all) {
  for (const pb::RequestOp& operation : operations)
    if (operation.has_request_delete_range()) all.deletes.add(operation.request_delete_range());
  for (const pb::RequestOp& operation : operations) {
    if (!operation.has_request_txn()) continue;
    // Only one of the branches will happen, so each is held against the rest but not against the other. As in etcd, a nested
    // transaction may delete what one before it has put.
    Changes success, failure;
    if (!collect(operation.request_txn().success(), success) || !collect(operation.request_txn().failure(), failure)) return false;
    for (const Changes* branch : {&success, &failure})
      for (std::string_view key : branch->puts)
        if (all.puts.contains(key) || all.deletes.contains(key)) return false;
    all.puts.merge(success.puts);
    all.puts.merge(failure.puts);
    all.deletes.merge(std::move(success.deletes));
    all.deletes.merge(std::move(failure.deletes));
  }
  for (const pb::RequestOp& operation : operations) {
    if (!operation.has_request_put()) continue;
    const std::string_view key = operation.request_put().key();
    if (all.deletes.contains(key) || !all.puts.insert(key).second) return false;
  }
  return true;
}

Status validate_shape(const pb::TxnRequest& request, size_t operations_max);

Status validate_operation(const pb::RequestOp& operation, size_t operations_left) {
  switch (operation.request_case()) {
    case pb::RequestOp::kRequestRange: return validate(operation.request_range());
    case pb::RequestOp::kRequestPut: return validate(operation.request_put());
    case pb::RequestOp::kRequestDeleteRange: return validate(operation.request_delete_range());
    case pb::RequestOp::kRequestTxn: return validate_shape(operation.request_txn(), operations_left);
    case pb::RequestOp::REQUEST_NOT_SET: break;
  }
  return kKeyNotFound;
}

/// All but the rule of duplicates, which is for the whole.
Status validate_shape(const pb::TxnRequest& request, size_t operations_max) {
  const auto longest = static_cast<size_t>(std::max({request.compare_size(), request.success_size(), request.failure_size()}));
  if (longest > operations_max) return kTooManyOps;
  for (const pb::Compare& compare : request.compare())
    if (compare.key().empty()) return kEmptyKey;
  for (const Operations* branch : {&request.success(), &request.failure()})
    for (const pb::RequestOp& operation : *branch) RALLY_RETURN_IF_ERROR(validate_operation(operation, operations_max - longest));
  return Status::ok();
}

bool all_serializable(const pb::TxnRequest& request, size_t& ranges) {
  for (const Operations* branch : {&request.success(), &request.failure()}) {
    for (const pb::RequestOp& operation : *branch) {
      if (operation.has_request_txn() ? !all_serializable(operation.request_txn(), ranges) : !operation.request_range().serializable())
        return false;
      ranges += operation.has_request_range() ? 1 : 0;
    }
  }
  return true;
}

/// Whether `matches(number, bytes)` is true for a length-delimited field. Malformed input is left to the parser.
template <class Predicate>
bool any_field(std::string_view message, const Predicate& matches) {
  using google::protobuf::internal::WireFormatLite;
  google::protobuf::io::CodedInputStream input(reinterpret_cast<const uint8_t*>(message.data()), static_cast<int>(message.size()));
  while (const uint32_t tag = input.ReadTag()) {
    if (WireFormatLite::GetTagWireType(tag) != WireFormatLite::WIRETYPE_LENGTH_DELIMITED) {
      if (!WireFormatLite::SkipField(&input, tag)) return false;
      continue;
    }
    int size = 0;
    if (!input.ReadVarintSizeAsInt(&size) || !input.Skip(size)) return false;
    if (matches(WireFormatLite::GetTagFieldNumber(tag), message.substr(static_cast<size_t>(input.CurrentPosition() - size), static_cast<size_t>(size)))) return true;
  }
  return false;
}

bool exceeds_operations(std::string_view txn, size_t operations_max, int depth_left) {
  std::array<size_t, pb::TxnRequest::kFailureFieldNumber + 1> lengths{};  // by field number
  const auto is_too_long = [&](size_t list, std::string_view) { return list < lengths.size() && ++lengths[list] > operations_max; };
  if (depth_left == 0 || any_field(txn, is_too_long)) return true;
  const size_t left = operations_max - *std::max_element(lengths.begin(), lengths.end());
  return any_field(txn, [&](int list, std::string_view operation) {
    if (list != pb::TxnRequest::kSuccessFieldNumber && list != pb::TxnRequest::kFailureFieldNumber) return false;
    return any_field(operation, [&](int kind, std::string_view nested) {
      return kind == pb::RequestOp::kRequestTxnFieldNumber && exceeds_operations(nested, left, depth_left - 1);
    });
  });
}

}  // namespace

bool has_too_many_operations(std::string_view txn, size_t operations_max) {
  return exceeds_operations(txn, operations_max, google::protobuf::io::CodedInputStream::GetDefaultRecursionLimit());
}

Status validate(const pb::RangeRequest& request) {
  if (request.key().empty()) return kEmptyKey;
  if (!pb::RangeRequest::SortOrder_IsValid(request.sort_order()) || !pb::RangeRequest::SortTarget_IsValid(request.sort_target()))
    return kInvalidSortOption;
  return Status::ok();
}

Status validate(const pb::PutRequest& request) {
  if (request.key().empty()) return kEmptyKey;
  if (request.ignore_value() && !request.value().empty()) return kValueProvided;
  if (request.ignore_lease() && request.lease() != 0) return kLeaseProvided;
  return Status::ok();
}

Status validate(const pb::DeleteRangeRequest& request) {
  if (request.key().empty()) return kEmptyKey;
  return Status::ok();
}

Status validate(const pb::TxnRequest& request, size_t operations_max) {
  RALLY_RETURN_IF_ERROR(validate_shape(request, operations_max));
  for (const Operations* branch : {&request.success(), &request.failure()}) {
    Changes changes;
    if (!collect(*branch, changes)) return kDuplicateKey;
  }
  return Status::ok();
}

Status validate(const pb::LeaseGrantRequest& request) {
  if (request.ttl() > kLeaseTtlMax) return kLeaseTtlTooLarge;
  return Status::ok();
}

Status validate(const pb::AlarmRequest& request) {
  if (!pb::AlarmRequest::AlarmAction_IsValid(request.action()) || !pb::AlarmType_IsValid(request.alarm())) return kUnknownAlarm;
  return Status::ok();
}

Status validate(const pb::DowngradeRequest& request) {
  if (request.action() == pb::DowngradeRequest::CANCEL) return Status::ok();
  if (!pb::DowngradeRequest::DowngradeAction_IsValid(request.action())) return kUnknownDowngradeAction;
  // major.minor or major.minor.patch
  size_t numbers = 0;
  bool in_number = false;
  for (const char c : request.version()) {
    if (c >= '0' && c <= '9') {
      if (!in_number) ++numbers;
      in_number = true;
    } else if (c == '.' && in_number) {
      in_number = false;
    } else {
      return kWrongDowngradeFormat;
    }
  }
  if (!in_number || numbers < 2 || numbers > 3) return kWrongDowngradeFormat;
  return Status::ok();
}

Status validate_stream(const pb::RangeRequest& request) {
  RALLY_RETURN_IF_ERROR(validate(request));
  // Like etcd, this accepts any target without an order.
  const bool natural = request.sort_order() == pb::RangeRequest::NONE ||
                       (request.sort_target() == pb::RangeRequest::KEY && request.sort_order() == pb::RangeRequest::ASCEND);
  if (!natural) return kStreamSortUnsupported;
  if (request.min_mod_revision() != 0 || request.max_mod_revision() != 0 || request.min_create_revision() != 0 ||
      request.max_create_revision() != 0)
    return kStreamFilterUnsupported;
  return Status::ok();
}

bool reads_only(const pb::TxnRequest& request) {
  for (const Operations* branch : {&request.success(), &request.failure()})
    for (const pb::RequestOp& operation : *branch)
      if (operation.has_request_txn() ? !reads_only(operation.request_txn()) : !operation.has_request_range()) return false;
  return true;
}

bool is_serializable(const pb::TxnRequest& request) {
  size_t ranges = 0;
  return all_serializable(request, ranges) && ranges != 0;
}

}  // namespace rallypoint::server::v3
