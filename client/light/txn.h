// Transactions of the light API. They are plain values, which Client::txn() executes as one revision.
//
//   Txn().when(missing("seat"), version("plan") > 0).then(put("seat", "me")).otherwise(get("seat"))
//
// The numbers of a missing key compare as 0, and every comparison of its value is false.
#pragma once

#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "client/light/values.h"

namespace rallypoint::light {

struct Condition {
  // The numbers are those of etcd's protocol.
  enum class Target { kVersion, kCreateRevision, kModRevision, kValue, kLease };
  enum class Relation { kEqual, kGreater, kLess, kNotEqual };

  Target target = Target::kVersion;
  std::string key;
  bool prefix = false;
  Relation relation = Relation::kEqual;
  int64_t number = 0;
  std::string text = {};
};

/// The left side of a condition. The functions below create it.
template <class Value>
class Field {
 public:
  Field(Condition::Target target, std::string_view key, bool prefix = false)
      : target_(target), key_(key), prefix_(prefix) {}
  /// The condition must hold for every key that starts with the key.
  [[nodiscard]] Field of_prefix() const { return {target_, key_, true}; }

  Condition operator==(Value value) const { return compare(Condition::Relation::kEqual, value); }
  Condition operator!=(Value value) const { return compare(Condition::Relation::kNotEqual, value); }
  Condition operator<(Value value) const { return compare(Condition::Relation::kLess, value); }
  Condition operator>(Value value) const { return compare(Condition::Relation::kGreater, value); }

 private:
  Condition compare(Condition::Relation relation, int64_t number) const {
    return {target_, key_, prefix_, relation, number};
  }
  Condition compare(Condition::Relation relation, std::string_view text) const {
    return {target_, key_, prefix_, relation, 0, std::string(text)};
  }

  Condition::Target target_;
  std::string key_;
  bool prefix_;
};

Field<std::string_view> value(std::string_view key);
Field<int64_t> version(std::string_view key);
Field<int64_t> create_revision(std::string_view key);
Field<int64_t> mod_revision(std::string_view key);
Field<int64_t> lease(std::string_view key);
Condition missing(std::string_view key);
Condition exists(std::string_view key);

/// A step of a transaction. The functions below create it.
struct Operation {
  std::string encoded;  ///< A serialized RequestOp of etcd's protocol.
};

Operation get(std::string_view key, const GetOptions& options = {});
Operation put(std::string_view key, std::string_view value, const PutOptions& options = {});
Operation del(std::string_view key, const DeleteOptions& options = {});

/// Each function appends to its list, and may be called several times.
struct Txn {
  template <class... Conditions>
  Txn& when(Conditions... more) {
    (conditions.push_back(std::move(more)), ...);
    return *this;
  }
  template <class... Operations>
  Txn& then(Operations... more) {
    (on_success.push_back(std::move(more)), ...);
    return *this;
  }
  template <class... Operations>
  Txn& otherwise(Operations... more) {
    (on_failure.push_back(std::move(more)), ...);
    return *this;
  }

  std::vector<Condition> conditions;
  std::vector<Operation> on_success;
  std::vector<Operation> on_failure;
};

struct TxnResponse {
  bool succeeded = false;  ///< All conditions were true.
  int64_t revision = 0;
  std::vector<Response> responses;  ///< One for each operation of the branch that ran.
};

}  // namespace rallypoint::light
