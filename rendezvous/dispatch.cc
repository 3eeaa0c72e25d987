#include "rendezvous/dispatch.h"

#include <array>

namespace rallypoint::rendezvous {
namespace {

constexpr size_t kKindsMax = size_t{10} * kKindsPerPart;

constexpr auto kMethodsByKind = std::apply(
    [](const auto&... rows) {
      std::array<const Method*, kKindsMax> by_kind{};
      ((by_kind.at(static_cast<size_t>(rows.kind)) = &rows), ...);
      by_kind[0] = nullptr;
      return by_kind;
    },
    kMethods);

constexpr bool are_kinds_distinct() {
  std::array<int, kKindsMax> rows{};
  bool are_distinct = true;
  for_each_method([&]<class Row>(Row) {
    if (Row::kRow.kind != Kind::kNone && ++rows.at(static_cast<size_t>(Row::kRow.kind)) > 1)
      are_distinct = false;
  });
  return are_distinct;
}
static_assert(are_kinds_distinct(), "two rows of rendezvous/methods.h have the same kind");

}  // namespace

const Method& method_of(Kind kind, ClusterVersion version) {
  const auto number = static_cast<size_t>(kind);
  const Method* method = number < kKindsMax ? kMethodsByKind[number] : nullptr;
  return method != nullptr && method->since <= version ? *method : kUnknownMethod;
}

}  // namespace rallypoint::rendezvous
