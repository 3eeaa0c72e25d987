#include "server/clients/console/report_page.h"

#include <fmt/format.h>
#include <openssl/sha.h>

#include <algorithm>
#include <array>

#include "raft/base/base64.h"
#include "server/clients/console/files.h"

namespace rallypoint::server {
namespace {

/// The policy lets only the console's own script and styles act, and forbids every request.
constexpr std::string_view kReportPage = R"(<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; script-src '{script_hash}'; style-src '{style_hash}'; img-src data:; base-uri 'none'; form-action 'none'">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>Rallypoint</title>
<link rel="icon" href="data:image/svg+xml;base64,{icon}">
<style>{style}</style>
</head>
<body>
<div id="console"></div>
<noscript>This report needs JavaScript. The JSON file beside it has the same data.</noscript>
<script type="application/json" id="report">{report}</script>
<script type="text/plain" id="licenses">{licenses}</script>
<script>{script}</script>
</body>
</html>
)";

std::string policy_hash(std::string_view text) {
  std::array<unsigned char, SHA256_DIGEST_LENGTH> digest{};
  SHA256(reinterpret_cast<const unsigned char*>(text.data()), text.size(), digest.data());
  std::string hash = "sha256-";
  append_base64(hash, {reinterpret_cast<const char*>(digest.data()), digest.size()});
  return hash;
}

/// Only a "<" can end a script element or begin a comment in it. JSON has that character only in strings.
std::string as_script_data(std::string_view json) {
  std::string data;
  data.reserve(json.size());
  for (const char letter : json) data += letter == '<' ? "\\u003c" : std::string_view(&letter, 1);
  return data;
}

}  // namespace

std::string report_page(std::string_view json) {
  const std::vector<ConsoleFile> files = console_files();
  if (files.empty()) return {};
  const auto file = [&](std::string_view name) {
    return std::ranges::find(files, name, &ConsoleFile::name)->plain;
  };
  const std::string_view script = file("console.js"), style = file("console.css");
  std::string icon;
  append_base64(icon, file("icon.svg"));
  return fmt::format(fmt::runtime(kReportPage), fmt::arg("script", script),
                     fmt::arg("script_hash", policy_hash(script)), fmt::arg("style", style),
                     fmt::arg("style_hash", policy_hash(style)), fmt::arg("icon", icon),
                     fmt::arg("licenses", file("licenses.txt")), fmt::arg("report", as_script_data(json)));
}

}  // namespace rallypoint::server
