#include "server/common/config/cluster_options.h"

#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>

#include "client/net/resolver.h"
#include "raft/base/option_text.h"
#include "raft/base/saved_text.h"
#include "raft/base/url_text.h"
#include "server/common/config/file_options.h"

namespace rallypoint::server {
namespace {

constexpr uint64_t kWantedSizeMax = 9;
constexpr size_t kSmallFileBytesMax = 4096;
constexpr const char* kDefaultPeerPort = ":2380";

/// Takes HOST, HOST:PORT, a URL, and NAME=URL as in --initial-cluster.
Result<Url> parse_join_address(std::string text, const std::string& scheme) {
  if (const size_t equals = text.find('='); equals < text.find("://")) text.erase(0, equals + 1);
  if (text.find("://") != std::string::npos || option_text::parse_unix_url(text)) return Url::parse(text);
  if (text.ends_with(']') || text.find(':') == std::string::npos) text += kDefaultPeerPort;
  return Url::parse(scheme + "://" + text);
}

/// Without a byte order mark and the white space around the text. It never waits for a pipe.
Result<std::string> read_small_file(const std::string& option, const std::string& path) {
  std::string text(kSmallFileBytesMax + 1, '\0');
  const int file = ::open(path.c_str(), O_RDONLY | O_CLOEXEC | O_NONBLOCK);
  const ssize_t size = file < 0 ? -1 : ::read(file, text.data(), text.size());
  const int error = errno;
  if (file >= 0) ::close(file);
  if (size < 0)
    return Status::invalid_argument(option + ": can't read " + path + ": " + std::strerror(error));
  if (static_cast<size_t>(size) > kSmallFileBytesMax)
    return Status::invalid_argument(option + ": " + path +
                                    " has more than 4096 bytes; is it the right file?");
  text.resize(static_cast<size_t>(size));
  if (text.starts_with("\xFF\xFE") || text.starts_with("\xFE\xFF")) {  // Windows PowerShell writes UTF-16.
    text.erase(0, 2);
    std::erase(text, '\0');
  }
  if (text.starts_with("\xEF\xBB\xBF")) text.erase(0, 3);
  return std::string(option_text::trim(text));
}

std::string without_comments_and_quotes(std::string text) {
  for (size_t at = text.find('#'); at != std::string::npos; at = text.find('#'))
    text.erase(at, text.find_first_of("\r\n", at) - at);
  std::erase_if(text, [](char c) { return c == '"' || c == '\''; });
  return std::string(option_text::trim(text));
}

}  // namespace

void take_join_options(const OptionReading& reading) {
  const auto& [values, options, mistake, warnings] = reading;
  const std::vector<Url>& own = options.initial_advertise_peer_urls;
  const std::string scheme = std::ranges::all_of(own, &Url::is_tls) ? "https" : "http";
  for (const std::string& text : option_text::split_list(text_value(values, "join"))) {
    const Result<Url> url = parse_join_address(text, scheme);
    if (!url.is_ok())
      return mistake.set("--join: \"" + text +
                         "\" is not a peer address; write e.g. --join=10.0.0.1:2380,n2:2380");
    if (std::ranges::count(options.join, *url) == 0) options.join.push_back(*url);
  }
  if (options.join.empty() && !text_value(values, "join").empty())
    return mistake.set("--join: it names no member; write e.g. --join=10.0.0.1:2380,n2:2380");
  if (options.asks_to_join() && std::ranges::any_of(own, is_wildcard))
    mistake.set("the other members would be told to use " +
                std::ranges::find_if(own, is_wildcard)->to_string() +
                "; set --initial-advertise-peer-urls to an address of this machine");
  if (!options.wanted_size_file.empty() && !options.allow_join)
    warnings.emplace_back(
        "without --allow-join, this member as the leader follows --wanted-size-file only down");
}

Result<unsigned> read_wanted_size(const Options& options) {
  if (options.wanted_size_file.empty()) return 0U;
  const Result<std::string> text = read_small_file("--wanted-size-file", options.wanted_size_file);
  if (!text.is_ok()) return text.status();
  const std::optional<uint64_t> size = option_text::parse_unsigned(without_comments_and_quotes(*text));
  if (!size || *size == 0 || *size > kWantedSizeMax)
    return Status::invalid_argument("--wanted-size-file: " + options.wanted_size_file +
                                    " must hold one number from 1 to 9, such as 3");
  return static_cast<unsigned>(*size);
}

bool may_have_cluster(const Options& options) {
  return has_member_data(options.data_dir) || options.asks_to_join() || !options.initial_cluster_is_new ||
         !options.restore_from.empty() || options.initial_cluster.size() > 1;
}

Result<std::string> read_join_secret(const Options& options, std::vector<std::string>& warnings) {
  if (options.join_secret_file.empty()) return std::string();
  Result<std::string> secret = read_small_file("--join-secret-file", options.join_secret_file);
  if (secret.is_ok() && secret->empty())
    return Status::invalid_argument("--join-secret-file: " + options.join_secret_file +
                                    " is empty; write a random text into it");
  if (!secret.is_ok() || !saved_text::has_only_comments(*secret)) return secret;
  const std::string problem = "--join-secret-file: " + options.join_secret_file +
                              " has only a comment, which others can guess; write a random text into it";
  if (!may_have_cluster(options)) return Status::invalid_argument(problem);
  warnings.push_back(problem);
  return secret;
}

bool is_wildcard(const Url& url) {
  return url.host == "0.0.0.0" || url.host == "::";
}

bool leads_to_same_port(const std::string& url, const std::string& other) {
  if (url_text::canonical(url) == url_text::canonical(other)) return true;
  const Result<Url> a = Url::parse(url);
  const Result<Url> b = Url::parse(other);
  if (!a.is_ok() || !b.is_ok() || a->is_unix() || a->scheme != b->scheme || a->port != b->port) return false;
  const Result<net::Addresses> of_a = net::resolve_blocking(a->host, a->port);
  if (!of_a.is_ok()) return false;
  const Result<net::Addresses> of_b = net::resolve_blocking(b->host, b->port);
  return of_b.is_ok() && std::ranges::find_first_of(*of_a, *of_b) != of_a->end();
}

}  // namespace rallypoint::server
