// The parsers of option_parsers.h for texts and addresses.
#include <algorithm>
#include <format>
#include <utility>

#include "raft/base/quantity.h"
#include "raft/base/url_text.h"
#include "server/common/config/file_options.h"
#include "server/common/config/option_parsers.h"

namespace rallypoint::server::option_parsers {

void flag(const GivenOption& given, bool& out) {
  const std::optional<bool> value = option_text::parse_bool(given.text);
  if (!value && !given.text.empty()) given.refuse("is not one of true, false");
  out = value.value_or(out);
}

void text(const GivenOption& given, std::string& out) {
  out = given.text;
}

void exact_text(const GivenOption& given, std::string& out) {
  out = given.untrimmed;
  if (out.empty()) given.fail("the value is empty; a variable in the command is probably not set");
}

void list(const GivenOption& given, std::vector<std::string>& out) {
  out = option_text::split_list(given.text);
}

void urls(const GivenOption& given, std::vector<Url>& out) {
  const bool has_default = !out.empty();
  out.clear();
  for (const std::string& item : option_text::split_list(given.text)) {
    const Result<Url> url = Url::parse(item);
    if (!url.is_ok()) return given.fail(url.status().message());
    out.push_back(*url);
  }
  if (out.empty() && has_default)
    given.fail("no URL given; write e.g. --" + given.name + "=http://127.0.0.1:2379");
}

void host_names(const GivenOption& given, std::vector<std::string>& out) {
  list(given, out);
  if (out.empty() && !given.text.empty()) out = {"localhost"};
}

void peer_urls(const GivenOption& given, std::vector<Url>& out) {
  // An empty text closes the port, but only after the default has become the advertised URL.
  if (!given.untrimmed.empty()) urls(given, out);
}

void tcpstore_urls(const GivenOption& given, std::vector<TcpStoreUrl>& out) {
  const std::string example = "; write e.g. --listen-tcpstore-urls=my-run=tcp://127.0.0.1:29500";
  for (const std::string& part : option_text::split_list(given.text)) {
    const auto wrong = [&](const std::string& why) {
      given.fail(std::format("\"{}\" {}{}", part, why, example));
    };
    const size_t equals = part.find('='), scheme_end = part.find("://");
    if (equals == std::string::npos || equals == 0 || scheme_end == std::string::npos || scheme_end < equals)
      return wrong("is not run=tcp://host:port");
    TcpStoreUrl entry;
    entry.run = part.substr(0, equals);
    const std::string scheme = option_text::to_lower(part.substr(equals + 1, scheme_end - equals - 1));
    if (scheme == "tcp" || scheme == "tls")
      entry.dialect = "auto";
    else if (scheme == "tcp+classic" || scheme == "tcp+2.1" || scheme == "tcp+strict")
      entry.dialect = scheme.substr(4);
    else
      return wrong("has a scheme other than tcp, tls, tcp+classic, tcp+2.1 and tcp+strict");
    auto url = Url::parse("http" + part.substr(scheme_end));
    if (!url.is_ok()) return wrong("has no host and port that can be listened on");
    entry.url = std::move(*url);
    entry.url.scheme = scheme.substr(0, 3);
    for (const TcpStoreUrl& other : out)
      if (other.run != entry.run && other.url.port != 0 && other.url.port == entry.url.port &&
          other.url.host == entry.url.host)
        given.warnings.push_back("--listen-tcpstore-urls: the runs " + other.run + " and " + entry.run +
                                 " share " + entry.url.to_string() +
                                 ", so a worker may reach the store of either; give each run its own port");
    out.push_back(std::move(entry));
  }
}

void members(const GivenOption& given, std::vector<InitialMember>& out) {
  const Options& options = given.options;
  // As in etcd, a member with data needs no list. Without data, an empty one would found a cluster of one.
  if (given.text.empty() &&
      has_member_data(options.data_dir.empty() ? default_data_dir(options.name) : options.data_dir))
    return;
  const std::string example =
      "; write e.g. --initial-cluster=n1=http://10.0.0.1:2380,n2=http://10.0.0.2:2380";
  for (const std::string& part : option_text::split_list(given.text)) {
    const size_t equals = part.find('=');
    if (equals == std::string::npos)
      return given.fail(std::format("\"{}\" is not name=URL{}", part, example));
    auto url = Url::parse(std::string_view(part).substr(equals + 1));
    if (!url.is_ok()) return given.fail("member " + part.substr(0, equals) + ": " + url.status().message());
    std::string name = part.substr(0, equals);
    if (name != options.name)
      name = std::string(option_text::trim(name));  // --name may end with a space too.
    if (name.empty())
      name = url->to_string();  // `member add` prints no name for a member that has not started.
    const auto member =
        std::find_if(out.begin(), out.end(), [&](const InitialMember& m) { return m.name == name; });
    if (member != out.end()) {
      member->peer_urls.push_back(std::move(url).value());  // a member with several URLs stands several times
    } else {
      out.push_back({name, {std::move(url).value()}});
    }
  }
  if (out.empty()) return given.fail("it names no member" + example);
  std::vector<std::string> seen;
  for (const InitialMember& member : out)
    for (const Url& url : member.peer_urls) seen.push_back(url_text::canonical(url.to_string()));
  std::sort(seen.begin(), seen.end());
  if (const auto twice = std::adjacent_find(seen.begin(), seen.end()); twice != seen.end())
    given.fail("the URL " + *twice + " stands there twice; each member needs its own");
}

void cluster_state(const GivenOption& given, bool& is_new) {
  is_new = given.untrimmed == "new";
  if (!is_new && given.untrimmed != "existing")
    given.fail("\"" + given.untrimmed + "\" is not one of new, existing");
}

void cluster_token(const GivenOption& given, std::string& out) {
  out = given.untrimmed;
  if (out.empty())
    given.warnings.push_back("--" + given.name + " is empty; a variable in the command is probably not set");
}

void metrics_level(const GivenOption& given, bool& is_extensive) {
  is_extensive = given.text == "extensive";
  if (!is_extensive && given.text != "basic") given.refuse("is not one of basic, extensive");
}

void compat(const GivenOption& given, Compat& out) {
  const Result<Compat> release = parse_compat(given.text);
  if (!release.is_ok()) return given.fail(release.status().message());
  out = *release;
}

void etcd_version(const GivenOption& given, std::string& out) {
  const Result<std::string> version = parse_etcd_version(given.text, given.options.compat);
  if (!version.is_ok()) return given.fail(version.status().message());
  out = *version;
}

void v2_stage(const GivenOption& given, bool& serves_v2) {
  // From the stage write-only on, etcd serves no v2 API.
  if (!given.text.starts_with("write-only") && given.text != "gone") {
    if (given.text != "not-yet")
      given.refuse("is not one of not-yet, write-only, write-only-drop-data, gone");
  } else if (std::exchange(serves_v2, false) && given.is_set("enable-v2")) {
    given.refuse("closes the v2 API, but --enable-v2 asks for it; remove one of them");
  }
}

void learner_count(const GivenOption& given, bool& adds_learners) {
  const std::optional<int64_t> count = option_text::parse_signed(given.text);
  if (!count) return given.refuse("is not a whole number");
  adds_learners = *count > 0;
  if (*count > 1) given.warn("is not one of 0, 1; a cluster has at most 1 learner");
}

void backup_directory(const GivenOption& given, std::string& out) {
  out = given.text;
  if (out.find("://") != std::string::npos) given.refuse("is a URL; mount the storage, and give its path");
}

void backup_path(const GivenOption& given, std::string& out) {
  out = given.text;
  if (out == "-" || out.find("://") != std::string::npos)
    given.refuse("is not a path; name a file, or pipe the backup into 'rallypoint snapshot restore -'");
}

void tls_version(const GivenOption& given, net::TlsVersion& out) {
  if (!given.options.client_tls.is_configured() && !given.options.peer_tls.is_configured()) return;
  std::string version = option_text::to_lower(given.text);
  version.erase(0, version.find_first_not_of("tlsv "));
  if (version != "1.2" && version != "1.3") given.refuse("is not one of TLS1.2, TLS1.3");
  out = version == "1.2" ? net::TlsVersion::k12 : net::TlsVersion::k13;
}

/// etcd accepts the settings that are refused here, but it ignores them, or no token works with them.
void token_type(const GivenOption& given, std::string& out) {
  const auto ends_at_once = [](const std::string& item) {
    const auto time = item.starts_with("ttl=") ? quantity::parse_time(item.substr(4)) : std::nullopt;
    return time && time->us <= 0;
  };
  out = given.text;
  const std::vector<std::string> items = option_text::split_list(out);
  if (items.size() > 1 && items[0] == "simple")
    given.fail("simple takes no settings; see --auth-token-ttl");
  else if (std::ranges::any_of(items, ends_at_once))
    given.fail("tokens would expire at once with this ttl; write e.g. ttl=5m");
}

void compaction_mode(const GivenOption& given, bool& is_revision) {
  is_revision = given.text == "revision";
  if (!is_revision && given.text != "periodic") given.refuse("is not one of periodic, revision");
}

void log_level(const GivenOption& given, std::string& out) {
  out = option_text::to_lower(given.text);
  if (out == "warning") out = "warn";
  if (out == "panic" || out == "fatal" || out == "dpanic") out = "error";
  if (out != "debug" && out != "info" && out != "warn" && out != "error")
    given.refuse("is not one of debug, info, warn, error");
}

void log_outputs(const GivenOption& given, std::vector<std::string>& out) {
  list(given, out);
  if (out.empty()) given.fail("nothing given; write stderr, stdout or a file's path, several with commas");
}

void log_format(const GivenOption& given, bool& is_json) {
  const std::string format = option_text::to_lower(given.text);
  is_json = format == "json";
  if (!is_json && format != "console") given.refuse("is not one of console, json");
}

}  // namespace rallypoint::server::option_parsers
