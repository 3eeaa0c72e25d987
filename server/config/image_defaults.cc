#include "server/config/image_defaults.h"

#include "raft/base/option_text.h"
#include "server/config/near_misses.h"

namespace rallypoint::server {

void add_image_defaults(OptionValues& values, OptionError& dropped) {
  const bool has_certificate = values.contains("cert-file") || asks_for_security("auto-tls", text_value(values, "auto-tls"));
  const bool advertises_tls = option_text::to_lower(text_value(values, "advertise-client-urls")).find("https:") != std::string::npos;
  if (advertises_tls && !has_certificate && !values.contains("listen-client-urls"))
    dropped.set("--advertise-client-urls: https needs --cert-file and --key-file. If a proxy ends TLS, set --listen-client-urls");
  values.emplace("listen-client-urls", has_certificate ? "https://0.0.0.0:2379" : "http://0.0.0.0:2379");
  values.emplace("cors", "none");
  if (text_value(values, "auto-compaction-mode") != "revision") values.emplace("auto-compaction-retention", "1h");
}

}  // namespace rallypoint::server
