// Members whose peer certificates have expired refuse each other, and so seem to be down. This function tells
// the two apart, so that the operator renews a certificate and does not give up members that have their data.
// It is pure.
#pragma once

#include <string>

#include "server/founding/survey.h"

namespace rallypoint::server {

/// Returns the advice for a member without a leader. It is empty unless a question of the survey has failed
/// because of the dates of a certificate.
std::string certificate_advice(const Survey& survey);

}  // namespace rallypoint::server
