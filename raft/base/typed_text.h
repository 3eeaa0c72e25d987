// Finds what a shell or a template should have resolved in a value: ~, a variable, or quotes. Compose files,
// unit files and Kubernetes pass these on as they are. The value is still used as it is written, because a
// directory with such a name may already hold data.
//
// Each function returns the rest of a sentence about the value, or an empty text. The result never repeats
// the value, which may be a secret. Pure.
#pragma once

#include <string>
#include <string_view>

namespace rallypoint {

std::string doubt_about_text(std::string_view text);
/// Also knows the mistakes that only a path can have.
std::string doubt_about_path(std::string_view path);

}  // namespace rallypoint
