// Any bytes as each short text that we parse: encodings, numbers, addresses, header values, names of files,
// and the lines of the CLI. Where a form has a writer too, both must agree.
#include <boost/json.hpp>

#include "client/channel/grpc_status.h"
#include "client/cli/text.h"
#include "client/cli/txn_text.h"
#include "client/endpoint.h"
#include "raft/base/base64.h"
#include "raft/base/json_string.h"
#include "raft/base/option_text.h"
#include "raft/base/quantity.h"
#include "raft/base/typed_text.h"
#include "raft/base/url_text.h"
#include "raft/base/visible_text.h"
#include "rendezvous/job/job_page.h"
#include "server/clients/api/text.h"
#include "server/clients/auth/crypto.h"
#include "server/clients/rpc/grpc_timeout.h"
#include "server/clients/rpc/web_guard.h"
#include "server/common/config/options.h"
#include "server/coordination/transport/address.h"
#include "server/lifecycle/backups/backup_directory.h"
#include "server/lifecycle/directory/crash_notes.h"
#include "storage/wal/segment.h"
#include "tests/fuzz/parsers.h"
#include "tests/fuzz/targets.h"

namespace rallypoint::fuzz::text_target {
namespace {

namespace cli = client::cli;

void base64(std::string_view text) {
  std::string encoded;
  append_base64(encoded, text);
  RALLY_CHECK(from_base64(encoded) == text && from_base64url(to_base64url(text)) == text);
  (void)from_base64(std::string(text));
  if (const auto bytes = from_base64url(text)) RALLY_CHECK(to_base64url(*bytes) == text);
}

void escapes(std::string_view text) {
  const boost::json::value json = boost::json::parse(json_quoted(text));
  RALLY_CHECK(!cli::is_utf8(text) || std::string_view(json.as_string()) == text);
  RALLY_CHECK(cli::unquoted(cli::go_quoted(text)) == text);
  const std::string shown = visible(text);
  RALLY_CHECK(cli::is_utf8(shown) && visible(shown) == shown);
  RALLY_CHECK(visible_lines(visible_lines(text)) == visible_lines(text));
  (void)cli::unquoted(text);
  (void)cli::shown(text, text.size() % 20);
  (void)cli::wrap_lines(text, text.size() % 20);
}

void quantities(std::string_view text) {
  const auto size = quantity::parse_size(text);
  if (size) RALLY_CHECK(quantity::parse_size(quantity::format_size(*size)) == size);
  if (const auto count = quantity::parse_count(text)) RALLY_CHECK(size == count);
  const auto time = quantity::parse_time(text, quantity::kSecond);
  if (const auto with_unit = quantity::parse_time(text)) RALLY_CHECK(with_unit == time);
  const auto seconds = quantity::parse_time_in(text, quantity::kSecond);
  if (!time) return;
  RALLY_CHECK(time->us >= 0 || text.find('-') != std::string_view::npos);
  RALLY_CHECK(quantity::parse_time(quantity::format_time(*time)) == time);
  RALLY_CHECK(seconds && std::abs(*seconds) * quantity::kSecond.us >= std::abs(time->us));
}

void numbers(std::string_view text) {
  if (const auto number = option_text::parse_unsigned(text))
    RALLY_CHECK(option_text::parse_unsigned(std::to_string(*number)) == number);
  if (const auto number = option_text::parse_signed(text))
    RALLY_CHECK(option_text::parse_signed(std::to_string(*number)) == number);
  if (const auto id = cli::to_lease_id(text)) RALLY_CHECK(cli::to_lease_id(cli::lease_id(*id)) == id);
  quantities(text);
  if (const auto timeout = server::parse_grpc_timeout(text)) RALLY_CHECK(timeout->us > 0);
  uint64_t id = 0;
  (void)server::parse_hex(text, id);
  (void)option_text::parse_bool(text);
  (void)option_text::split_list(text);
  (void)cli::to_duration(text);
  (void)doubt_about_path(text);
  (void)cli::with_hex_member_id(std::string(text));
}

void addresses(std::string_view input) {
  const std::string text(input);
  if (const auto url = server::Url::parse(text); url.is_ok()) {
    const auto again = server::Url::parse(url->to_string());
    RALLY_CHECK(again.is_ok() && again->to_string() == url->to_string(), "url", url->to_string());
  }
  (void)url_text::canonical(input);
  (void)url_text::is_numeric(input);
  (void)url_text::is_local(input);
  if (const auto endpoint = client::parse_endpoint(input); endpoint.is_ok()) (void)endpoint->authority();
  if (const auto address = server::split_address(server::without_tls(text)); address.is_ok())
    (void)server::numeric_endpoint(*address);
}

/// The parts are the headers Origin and Host, and an item of the options cors and host-whitelist.
void web_origins(std::string_view input) {
  const auto parts = parts_of(input, 3);
  const server::WebGuard guard({.origins = {parts[2]}, .listed_hosts = {parts[2]}});
  (void)guard.allows_origin({parts[0], parts[1]});
  (void)guard.allows_host({parts[0], parts[1]});
}

void names(std::string_view text) {
  if (const auto name = server::BackupName::parse(std::string(text))) RALLY_CHECK(name->text() == text);
  if (const auto step = server::LogStep::parse(text))
    RALLY_CHECK(server::LogStep::parse(step->text()) == step);
  if (const auto place = rendezvous::Position::of_token(text); place.is_ok() && *place)
    RALLY_CHECK(rendezvous::Position::of_token((*place)->token()).is_ok());
  (void)storage::parse_segment_name(text);
  (void)server::crypto::bcrypt_cost_of(text);
}

/// The parts are the body of a server's answer, and then the names and values of its headers.
void grpc_answer(std::string_view input) {
  const auto parts = parts_of(input);
  client::GrpcStatus status;
  for (size_t i = 1; i + 1 < parts.size(); i += 2) status.take(parts[i], parts[i + 1]);
  (void)status.result();
  std::string_view body = parts[0];
  (void)client::http1_status_of(body);
  for (client::GrpcMessage message; (message = client::next_grpc_message(body)).complete;)
    RALLY_CHECK(message.body.size() == message.size);
}

void txn_compare(std::string_view line) {
  (void)cli::parse_compare(line);
  (void)cli::split_words(line);
}

void txn_request(std::string_view line) {
  (void)cli::parse_request(line);
}

}  // namespace

int test_input(const uint8_t* data, size_t size) {
  return run_chosen(
      data, size,
      {base64, escapes, numbers, addresses, web_origins, names, grpc_answer, txn_compare, txn_request});
}

const Target kTarget("text", test_input);

}  // namespace rallypoint::fuzz::text_target
