// The keys of the auth store's rows (auth_store.h). Users sort before the principals that refer to them.
#pragma once

namespace rallypoint::auth {

inline constexpr const char* kRowsBegin = "u";
inline constexpr const char* kMetaRow = "u#";
inline constexpr const char* kRoleRows = "ur";
inline constexpr const char* kUserRows = "uu";
inline constexpr const char* kRunPrincipalRows = "uw";
inline constexpr const char* kRowsEnd = "v";

}  // namespace rallypoint::auth
