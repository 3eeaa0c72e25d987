#include "server/clients/api/status_pages.h"

#include <sys/resource.h>

#include "server/clients/api/health_pages.h"
#include "server/clients/api/text.h"
#include "server/common/protocol/v2_json.h"
#include "server/clients/api/v2_parse.h"
#include "server/common/config/options.h"
#include "server/clients/api/metrics.h"

namespace rallypoint::server {
namespace {

void append_row(std::string& out, std::string_view name, std::string_view value) {
  out += "<tr><th>";
  out += name;
  out += "</th><td>" + escape_html(value) + "</td></tr>\n";
}

std::string join(const std::vector<std::string>& texts) {
  std::string out;
  for (const std::string& text : texts) out += (out.empty() ? "" : ", ") + text;
  return out;
}

constexpr std::string_view kPageHead = R"(<!doctype html>
<html lang="en"><head><meta charset="utf-8"><title>rallypoint</title><meta name="viewport" content="width=device-width">
<style>body{font:16px/1.5 system-ui,sans-serif;margin:2em auto;max-width:60em;padding:0 1em;color:#222}
table{border-collapse:collapse;margin:1em 0}th,td{border-bottom:1px solid #ddd;padding:.3em .8em;text-align:left}
code{background:#f3f3f3;padding:.1em .3em}</style></head><body>
<h1>rallypoint</h1>
)";

}  // namespace

void VersionHandler::handle(const HttpRequest& request, Responder& responder) const {
  if (!request.is_get()) return respond_method_not_allowed(responder, kReadOnly);
  std::string& body = responder.scratch();
  body += R"({"etcdserver":")" + etcd_version_ + R"(","etcdcluster":")" + minor_release_of(etcd_version_) +
          R"(.0","storage":")" + kEtcdStorageVersion + R"(","rallypoint":")" + kRallypointVersion + "\"}\n";
  responder.respond(ResponseHead(200, "application/json"), body);
}

void MetricsHandler::handle(const HttpRequest& request, Responder& responder) const {
  if (!request.is_get()) return respond_method_not_allowed(responder, kReadOnly);
  std::string& body = responder.scratch();
  append_metrics(body, backend_.cluster_view(), counters_, rpcs_, etcd_version_);
  backend_.append_service_metrics(body, scope_ == Scope::kOfCaller ? std::optional(responder.caller()) : std::nullopt);
  responder.respond(ResponseHead(200, "text/plain; version=0.0.4; charset=utf-8"), body);
}

void DebugVarsHandler::handle(const HttpRequest& request, Responder& responder) const {
  if (!request.is_get()) return respond_method_not_allowed(responder, kReadOnly);
  const ClusterView view = backend_.cluster_view();
  const char* state = view.is_leader() ? "StateLeader" : view.role == ViewRole::kCandidate ? "StateCandidate" : "StateFollower";
  rlimit files{};
  getrlimit(RLIMIT_NOFILE, &files);
  std::string& body = responder.scratch();
  body += R"({"file_descriptor_limit":)" + std::to_string(files.rlim_cur) + R"(,"raft.status":{"id":")" + to_hex(view.member_id) +
          R"(","term":)" + std::to_string(view.raft_term) + R"(,"commit":)" + std::to_string(view.commit_index) + R"(,"lead":")" +
          to_hex(view.leader_id) + R"(","raftState":")" + state + R"(","applied":)" + std::to_string(view.applied_index) + "}}\n";
  responder.respond(ResponseHead(200, "application/json; charset=utf-8"), body);
}

void ElsewhereHandler::handle(const HttpRequest& request, Responder& responder) const {
  const std::string location = clean_location(request.target);
  if (location.empty()) return respond_text(responder, 404, "404 page not found\n");
  ResponseHead head(301);
  head.add("Location", location);
  responder.respond(head, "");
}

void FrontPageHandler::handle(const HttpRequest& request, Responder& responder) const {
  if (!request.is_get()) return respond_method_not_allowed(responder, kReadOnly);
  const ClusterView view = backend_.cluster_view();
  const Member* self = view.find(view.member_id);
  const Member* leader = view.find(view.leader_id);
  const std::string reason = why_not_healthy(view);
  std::string& body = responder.scratch();
  body += kPageHead;
  body += "<table>\n";
  append_row(body, "this member", (self ? self->name : "?") + " (" + to_hex(view.member_id) + ")");
  append_row(body, "health", reason.empty() ? "healthy" : reason);
  append_row(body, "leader", leader ? leader->name + " (" + to_hex(view.leader_id) + ")" : "none: an election is under way");
  append_row(body, "cluster", to_hex(view.cluster_id));
  append_row(body, "raft", "term " + std::to_string(view.raft_term) + ", committed " + std::to_string(view.commit_index) +
                               ", applied " + std::to_string(view.applied_index));
  append_row(body, "up", to_go_duration(wall_time_unix_ns() - view.start_unix_ns));
  append_row(body, "version", std::string(kRallypointVersion) + ", as etcd " + etcd_version_);
  body += "</table>\n<h2>Members</h2>\n<table><tr><th>id</th><th>name</th><th>clients</th><th>peers</th><th></th></tr>\n";
  for (const Member& member : view.members) {
    body += "<tr><td>" + to_hex(member.id) + "</td><td>" + escape_html(member.name) + "</td><td>" +
            escape_html(join(member.client_urls)) + "</td><td>" + escape_html(join(member.peer_urls)) + "</td><td>" +
            (member.id == view.leader_id ? "leader" : member.is_learner ? "learner" : "") + "</td></tr>\n";
  }
  body += "</table>\n<p>Look further: ";
  if (serves_v2_)
    body += "<a href=\"/v2/keys/?recursive=true&amp;sorted=true\">keys</a>, "
            "<a href=\"/v2/members\">members</a>, <a href=\"/v2/stats/store\">store</a>, ";
  body += "<a href=\"/health\">health</a>, "
          "<a href=\"/metrics\">metrics</a>, <a href=\"/version\">version</a>.</p>\n</body></html>\n";
  responder.respond(ResponseHead(200, "text/html; charset=utf-8"), body);
}

}  // namespace rallypoint::server
