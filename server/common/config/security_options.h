// The rules between the security options. They open no file: server/common/tls/member_tls.h does that.
#pragma once

#include "server/common/config/option_values.h"
#include "server/common/config/options.h"

namespace rallypoint::server {

/// Completes the TLS settings, and checks them against each other and against the URLs.
void apply_tls_rules(const OptionReading& reading);

/// Reports a security option that is valid, but would protect nothing with the other options.
void check_security_has_effect(const OptionValues& values, const Options& options, OptionError& dropped);

}  // namespace rallypoint::server
