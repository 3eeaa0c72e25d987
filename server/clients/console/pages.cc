#include "server/clients/console/pages.h"

#include <algorithm>
#include <functional>

#include "server/clients/console/files.h"

namespace rallypoint::server {
namespace {

constexpr std::string_view kConsolePath = "/console";
constexpr std::string_view kContentSecurityPolicy =
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri "
    "'none'; "
    "form-action 'none'; frame-ancestors 'none'";

void redirect_to_console(Responder& responder) {
  ResponseHead head(302);
  head.add("Location", "console/");  // It is relative, so that it works behind a proxy's path.
  responder.respond(head, "");
}

bool accepts_gzip(std::string_view accepted) {
  const size_t begin = accepted.find("gzip");
  if (begin == std::string_view::npos) return false;
  const std::string_view item = accepted.substr(begin, accepted.find(',', begin) - begin);
  const size_t weight = item.find("q=");
  return weight == std::string_view::npos ||
         item.find_first_of("123456789", weight) != std::string_view::npos;
}

class ConsoleHandler final : public Handler {
 public:
  explicit ConsoleHandler(std::vector<ConsoleFile> files) : files_(std::move(files)) {}

  void handle(const HttpRequest& request, Responder& responder) const override {
    if (!request.is_get()) return respond_method_not_allowed(responder, "GET, HEAD");
    if (request.path == kConsolePath) return redirect_to_console(responder);
    const std::string_view name = request.path.substr(kConsolePath.size() + 1);
    const auto file = std::ranges::find(files_, name.empty() ? "index.html" : name, &ConsoleFile::name);
    if (file == files_.end()) return respond_text(responder, 404, "404 page not found\n");

    const std::string tag = '"' + std::to_string(std::hash<std::string_view>()(file->gzipped)) + '"';
    const std::string weak_tag = "W/" + tag;  // It stands for both encodings.
    const bool is_cached = request.if_none_match.find(tag) != std::string_view::npos;
    ResponseHead head(is_cached ? 304 : 200, file->content_type);
    head.add("Content-Security-Policy", kContentSecurityPolicy);
    head.add("X-Content-Type-Options", "nosniff");
    head.add("Referrer-Policy", "no-referrer");
    head.add("ETag", weak_tag);
    head.add("Cache-Control", "no-cache");  // A browser asks each time, so it notices an upgrade.
    head.add("Vary", "Accept-Encoding");
    if (is_cached) return responder.respond(head, "");
    if (!accepts_gzip(request.accept_encoding)) return responder.respond(head, file->plain);
    head.add("Content-Encoding", "gzip");
    responder.respond(head, file->gzipped);
  }

 private:
  const std::vector<ConsoleFile> files_;
};

/// Programs still get the released status page.
class BrowserRedirect final : public Handler {
 public:
  explicit BrowserRedirect(std::unique_ptr<Handler> for_programs) : for_programs_(std::move(for_programs)) {}

  void handle(const HttpRequest& request, Responder& responder) const override {
    if (request.is_get() && request.wants_page) return redirect_to_console(responder);
    for_programs_->handle(request, responder);
  }

 private:
  const std::unique_ptr<Handler> for_programs_;
};

}  // namespace

void add_console(Router& router) {
  std::vector<ConsoleFile> files = console_files();
  if (files.empty()) return;
  if (std::ranges::count(router.routes(), kConsolePath, &Router::Route::prefix) == 0)
    router.add(std::string(kConsolePath), Permission::kOpen,
               std::make_unique<ConsoleHandler>(std::move(files)));
  for (Router::Route& route : router.routes())
    if (route.prefix == "/") route.handler = std::make_unique<BrowserRedirect>(std::move(route.handler));
}

}  // namespace rallypoint::server
