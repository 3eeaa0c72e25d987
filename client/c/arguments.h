// Converts the arguments and results of the C interface: seconds, text for the caller, and JSON.
// The functions that use protobuf hold a ForkGuard, so any thread may call them.
#pragma once

#include <cstddef>
#include <cstdint>
#include <initializer_list>
#include <string>
#include <string_view>
#include <variant>
#include <vector>

#include "client/c/json_calls.h"
#include "raft/base/status.h"
#include "raft/base/units.h"

namespace rallypoint::client::binding {

/// Rounds up, so that a short timeout does not become 0, which has a meaning of its own.
Duration to_duration(double seconds);

/// Returns a copy that the caller frees with rp_free().
char* copy_out(std::string_view text);
/// These write the status's message to *out. They are for functions that return a code or a handle.
int return_code(const Status& status, char** out);
std::nullptr_t return_null(const Status& status, char** out);
/// The reason of the last status that this thread has returned through these functions.
Reason last_reason();
/// Writes the text or the error to *out, and returns the code.
int return_text(const Result<std::string>& text, char** out);

/// A message whose JSON object may have one more member, which is a text.
struct MessageAndText {
  google::protobuf::Message* message;
  std::string_view name;
  std::string* text;
};

/// A member of a JSON object and the variable that receives it. Durations are given in milliseconds.
struct Argument {
  std::string_view name;
  std::variant<std::string*, bool*, int64_t*, Duration*, std::vector<std::string>*,
               google::protobuf::Message*, MessageAndText>
      target;
};
enum class UnknownNames { kRefuse, kIgnore };
/// Reads the JSON object `text`. Errors begin with `what`. A scalar of the wrong type counts as absent.
Status read_arguments(const char* text, const std::string& what, std::initializer_list<Argument> arguments,
                      UnknownNames unknown = UnknownNames::kRefuse);

Result<MethodTypes> types_of(std::string_view method);
/// These convert between JSON and the wire form of the prototype's type.
Result<std::string> encode(const google::protobuf::Message& prototype, std::string_view text);
Result<std::string> decode(const google::protobuf::Message& prototype, const std::string& bytes);

}  // namespace rallypoint::client::binding
