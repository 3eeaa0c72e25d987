// Interprets the options for TLS and authentication. It opens no file: server/tls/member_tls.h does that.
#pragma once

#include <string>
#include <vector>

#include "server/config/option_values.h"
#include "server/config/options.h"

namespace rallypoint::server {

/// The URLs in `options` must be set already.
void take_security_options(const OptionValues& values, Options& options, OptionError& mistake,
                           std::vector<std::string>& warnings);

/// Reports a security option that is valid, but would protect nothing with the other options.
void check_security_has_effect(const OptionValues& values, const Options& options, OptionError& dropped);

}  // namespace rallypoint::server
